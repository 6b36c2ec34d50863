"""Stands in for the cluster's DNS: serves the addresses that the real controller put into the endpoint slices."""

import socket
import struct
import threading

from control_plane import GATEWAY, get

RESOLV_CONF = (
    f"nameserver {GATEWAY}\nsearch meshstore.svc.cluster.local svc.cluster.local cluster.local\noptions ndots:5\n"
)


class Dns:
    def __init__(self) -> None:
        self.records: dict[str, list[str]] = {}
        # Stale records that override a pod's real ones, as a cache would serve them. Empty: the name does not exist.
        self.outdated: dict[str, list[str]] = {}
        # The pods for which a stale record was served.
        self.misled: list[str] = []
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.bind((GATEWAY, 53))
        threading.Thread(target=self.serve, daemon=True).start()

    def refresh(self) -> None:
        records: dict[str, list[str]] = {}
        for piece in get("/apis/discovery.k8s.io/v1/namespaces/meshstore/endpointslices")["items"]:
            # There is no kube-proxy, so the name of any service leads straight to its pods.
            service = piece["metadata"]["labels"]["kubernetes.io/service-name"] + ".meshstore.svc.cluster.local"
            for endpoint in piece["endpoints"] or []:
                if endpoint["conditions"]["ready"]:
                    records.setdefault(service, []).extend(endpoint["addresses"])
                    if "hostname" in endpoint:
                        records[f"{endpoint['hostname']}.{service}"] = endpoint["addresses"]
        self.records = records

    def resolve(self, name: str) -> list[str]:
        pod = name.removesuffix(".nodes.meshstore.svc.cluster.local")
        if (outdated := self.outdated.get(pod)) is not None:
            self.misled.append(pod)
            return outdated
        return self.records.get(name, [])

    def serve(self) -> None:
        while True:
            packet, sender = self.socket.recvfrom(512)
            at = 12
            labels = []
            while length := packet[at]:
                labels.append(packet[at + 1 : at + 1 + length].decode())
                at += 1 + length
            addresses = self.resolve(".".join(labels))
            flags = 0x8580 if addresses else 0x8583  # The latter: no such name.
            if packet[at + 1 : at + 3] != b"\0\1":  # Not a question for IPv4 addresses.
                addresses = []
            answers = [struct.pack(">HHHIH", 0xC00C, 1, 1, 30, 4) + socket.inet_aton(ip) for ip in addresses]
            head = packet[:2] + struct.pack(">5H", flags, 1, len(answers), 0, 0)
            self.socket.sendto(head + packet[12 : at + 5] + b"".join(answers), sender)
