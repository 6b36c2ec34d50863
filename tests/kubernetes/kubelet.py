"""Stands in for scheduler and kubelet: runs the API server's pods, and reports their addresses and readiness.

A pod has its own network namespace, and a root directory that it cannot write to, with the binary, the host's libraries
and its volumes. User, arguments, environment, mounts and probes are those of the pod's specification.
"""

import base64
import itertools
import os
import re
import shlex
import subprocess
import threading
import time
import traceback
from pathlib import Path
from typing import Any

from control_plane import GATEWAY, NAMESPACE, by_name, call, https, run
from dns import RESOLV_CONF, Dns


def lasting(manifest: Any) -> str | None:
    """The id of a pod, unless it is being deleted."""
    return None if "deletionTimestamp" in manifest["metadata"] else manifest["metadata"]["uid"]


class Pod:
    def __init__(self, kubelet: "Kubelet", manifest: Any, ip: str) -> None:
        self.home = kubelet.home
        self.ip = ip
        self.metadata = manifest["metadata"]
        self.spec = manifest["spec"]
        self.name = self.metadata["name"]
        self.uid = self.metadata["uid"]
        [self.container] = self.spec["containers"]
        self.link = f"pod{next(kubelet.links)}"
        self.root = self.home / self.link
        self.log = self.home / f"{self.name}.log"
        self.process: subprocess.Popen[bytes] | None = None
        self.ready: bool | None = None
        self.started = self.terminated = False
        self.exits: list[int] = []
        self.next_start = 0.0
        # The pod announces its MAC address, since another pod may have had this IP address.
        run(f"""ip netns add {self.link}
            ip link add {self.link} type veth peer name eth0 netns {self.link}
            ip link set {self.link} master pods up
            ip netns exec {self.link} sh -ec 'echo 1 >/proc/sys/net/ipv4/conf/eth0/arp_notify
                ip address add {ip}/24 dev eth0; ip link set eth0 up; ip link set lo up; ip route add default via {GATEWAY}'
            ip neighbour flush dev pods""")
        self.lay_out(kubelet.binary)

    def lay_out(self, binary: Path) -> None:
        for directory in ("etc", "dev", "usr/bin"):
            (self.root / directory).mkdir(parents=True)
        (self.root / "etc/resolv.conf").write_text(RESOLV_CONF)
        (self.root / "dev/stdin").symlink_to("/proc/self/fd/0")
        devices = [(f"dev/{name}", f"/dev/{name}") for name in ("null", "random", "urandom")]
        for file, source in [("usr/bin/meshstore", binary), *devices]:
            run(f"touch {self.root / file}; mount --bind {shlex.quote(str(source))} {self.root / file}")
        for directory in filter(os.path.exists, ("/lib", "/lib64", "/usr/lib", "/proc")):
            run(f"mount --mkdir --bind -o ro {directory} {self.root}{directory}")
        claims = by_name("persistentvolumeclaims")
        for volume, target in self.mounts():
            target.mkdir(parents=True)
            if claim := volume.get("persistentVolumeClaim"):
                disk = self.home / claims[claim["claimName"]]["metadata"]["uid"]
                group = self.spec["securityContext"]["fsGroup"]
                run(
                    f"mkdir -p {disk}/lost+found; chgrp {group} {disk}; chmod 2770 {disk}; mount --bind {disk} {target}"
                )

    def mounts(self) -> list[tuple[Any, Path]]:
        volumes = {volume["name"]: volume for volume in self.spec["volumes"]}
        return [
            (volumes[mount["name"]], self.root / mount["mountPath"][1:]) for mount in self.container["volumeMounts"]
        ]

    def project(self, maps: dict[str, Any], secrets: dict[str, Any]) -> None:
        """Brings the files of config maps and secrets up to date."""
        for volume, target in self.mounts():
            if source := volume.get("configMap"):
                files = {name: text.encode() for name, text in maps[source["name"]]["data"].items()}
            elif source := volume.get("secret"):
                files = {name: base64.b64decode(text) for name, text in secrets[source["secretName"]]["data"].items()}
            else:
                continue
            for name, content in files.items():
                if not (target / name).exists() or (target / name).read_bytes() != content:
                    (target / "new").write_bytes(content)
                    (target / "new").chmod(source["defaultMode"])
                    os.chown(target / "new", 0, self.spec["securityContext"]["fsGroup"])
                    (target / "new").rename(target / name)

    def enter(self) -> list[str]:
        """The command prefix that runs a program in this pod."""
        assert not self.spec["enableServiceLinks"]
        values: dict[str, str] = {}
        for variable in self.container["env"]:
            if "value" in variable:
                values[variable["name"]] = re.sub(r"\$\((\w+)\)", lambda name: values[name[1]], variable["value"])
            else:
                path = variable["valueFrom"]["fieldRef"]["fieldPath"]
                values[variable["name"]] = self.metadata["labels"][path.removeprefix("metadata.labels['")[:-2]]
        user = "--userspec={runAsUser}:{runAsGroup}".format_map(self.spec["securityContext"])
        environment = ["env", "-i", "PATH=/usr/bin", *(f"{name}={value}" for name, value in values.items())]
        return ["nsenter", f"--net=/run/netns/{self.link}", *environment, "/usr/sbin/chroot", user, str(self.root)]

    def probe(self, kind: str) -> bool:
        request = self.container[kind]["httpGet"]
        assert request["scheme"] == "HTTPS"
        [port] = [port["containerPort"] for port in self.container["ports"] if port["name"] == request["port"]]
        return https(f"{self.ip}:{port}", "GET", request["path"])[0] == 200

    def keep_running(self) -> None:
        if self.process and self.process.poll() is not None:
            self.exits.append(self.process.returncode)
            self.process = None
            self.started = False
            self.next_start = time.monotonic() + 2
        if not self.process and time.monotonic() > self.next_start:
            with self.log.open("a") as log:
                command = [*self.enter(), "meshstore", *self.container["args"]]
                self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.started = self.started or self.probe("startupProbe")
        ready = self.started and self.probe("readinessProbe")
        if ready != self.ready:
            conditions = [{"type": "Ready", "status": str(ready), "lastTransitionTime": "2020-01-01T00:00:00Z"}]
            status = {"phase": "Running", "podIP": self.ip, "podIPs": [{"ip": self.ip}], "conditions": conditions}
            patch = {"metadata": {"uid": self.uid}, "status": status}
            if call("PATCH", f"{NAMESPACE}/pods/{self.name}/status", patch)[0] == 200:
                self.ready = ready

    def has_stopped(self) -> bool:
        """Stops the pod, and removes it from the network once it has stopped."""
        if self.process and self.process.poll() is None:
            if not self.terminated:
                self.process.terminate()
            self.terminated = True
            return False
        run(f"ip link delete {self.link}")
        return True

    def vanish(self) -> None:
        """Simulates a power loss: peers are not notified that its connections have closed."""
        assert self.process
        run(f"ip link set {self.link} down")
        self.process.kill()
        self.process.wait()


class Kubelet:
    def __init__(self, binary: Path, home: Path) -> None:
        self.binary = binary
        self.home = home
        self.dns = Dns()
        self.pods: dict[str, Pod] = {}
        # The address for the next pod with a given name. Other pods get an address that was never used before.
        self.next_ip: dict[str, str] = {}
        self.links = itertools.count()
        self.hosts = itertools.count(2)
        assert call("POST", "/api/v1/nodes", {"metadata": {"name": "machine"}})[0] == 201
        # Holding this lock pauses the kubelet.
        self.lock = threading.Lock()
        threading.Thread(target=self.serve, daemon=True).start()

    def serve(self) -> None:
        try:
            while True:
                with self.lock:
                    self.reconcile()
                time.sleep(0.3)
        except Exception:
            traceback.print_exc()
            os._exit(1)

    def reconcile(self) -> None:
        wanted = by_name("pods")
        maps = by_name("configmaps")
        secrets = by_name("secrets")
        pods = dict(self.pods)
        gone = [pod for name, pod in pods.items() if name not in wanted or lasting(wanted[name]) != pod.uid]
        for pod in gone:
            if pod.has_stopped():
                del pods[pod.name]
        for name in sorted(wanted.keys() - pods.keys()):
            path = f"{NAMESPACE}/pods/{name}"
            if lasting(wanted[name]):
                call("POST", f"{path}/binding", {"metadata": {"name": name}, "target": {"name": "machine"}})
                pods[name] = Pod(self, wanted[name], self.next_ip.pop(name, "") or f"10.1.0.{next(self.hosts)}")
            else:
                call(
                    "DELETE", path, {"gracePeriodSeconds": 0, "preconditions": {"uid": wanted[name]["metadata"]["uid"]}}
                )
        self.pods = pods
        for pod in pods.values():
            if pod not in gone:
                pod.project(maps, secrets)
                pod.keep_running()
        self.dns.refresh()
        # For `kubectl exec`, which takes the name of a pod, or of the service and then picks a pod that is ready.
        if ready := {pod.name: pod for pod in pods.values() if pod.ready and pod not in gone}:
            for name, pod in {"meshstore": next(iter(ready.values())), **ready}.items():
                (self.home / "new").write_text(f'exec {shlex.join(pod.enter())} "$@"\n')
                (self.home / "new").rename(self.home / f"exec-{name}")
