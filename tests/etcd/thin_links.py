#!/usr/bin/env python3
"""Measures three nodes of meshstore and of etcd whose links are thin and long. Needs root; use a release build.

Each node has a network namespace. This script carries the packets between them, on one link for each direction of each pair, with
a queue of 1,000 packets as Linux has by default. It fails if meshstore uses less than 70 % of a link, or holds an election.
At the end the leader's links lose their large packets, so that only heartbeats pass; writes must resume within 10 s.
"""

import base64
import fcntl
import json
import os
import select
import socket
import struct
import subprocess
import sys
import threading
import time
from collections import defaultdict, deque
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

import servers
from servers import Cluster, Node, ProcessNode

NODES = (1, 2, 3)
CLIENT = 100
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
QUEUE_PACKETS = 1000
TARGET = 0.7
WRITERS = 16
WARM_UP_SECONDS = 4
SMALL_PACKET_BYTES = 1200
RESUME_TARGET_SECONDS = 10
RESUME_LIMIT_SECONDS = 40


def address(host: int) -> str:
    return f"10.78.0.{host}"


def namespace(host: int) -> str:
    return f"meshstore-thin-{os.getpid()}-{host}"


def ip(*arguments: str) -> None:
    subprocess.run(["ip", *arguments], check=True)


@dataclass
class Link:
    """One direction between two nodes."""

    busy_until: float = 0.0
    packets: deque[tuple[float, bytes]] = field(default_factory=deque)  # with the times at which they arrive


class Network:
    """Carries packets between the nodes at `bytes_per_second`, and those of the client at once."""

    def __init__(self, cleanup: ExitStack, round_trip: float) -> None:
        self.bytes_per_second = float("inf")
        self.delay = round_trip / 2
        self.loses_large_packets: int | None = None  # a node
        self.links: dict[tuple[int, int], Link] = defaultdict(Link)
        self.devices = {host: self.attach(cleanup, host) for host in (*NODES, CLIENT)}
        self.stopping = threading.Event()
        carrier = threading.Thread(target=self.run)
        carrier.start()
        cleanup.callback(carrier.join)
        cleanup.callback(self.stopping.set)

    @staticmethod
    def attach(cleanup: ExitStack, host: int) -> int:
        device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
        name = f"thin{host}"
        fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH", name.encode(), IFF_TUN | IFF_NO_PI))
        inside: tuple[str, ...] = ()
        if host != CLIENT:
            ip("netns", "add", namespace(host))
            cleanup.callback(ip, "netns", "delete", namespace(host))
            ip("link", "set", name, "netns", namespace(host))
            inside = ("-n", namespace(host))
        ip(*inside, "address", "add", f"{address(host)}/24", "dev", name)
        ip(*inside, "link", "set", name, "up", "txqueuelen", "10000")
        ip(*inside, "link", "set", "lo", "up")
        return device

    def run(self) -> None:
        while not self.stopping.is_set():
            arrivals = [link.packets[0][0] for link in self.links.values() if link.packets]
            timeout = max(min(arrivals) - time.monotonic(), 0.001) if arrivals else 0.1
            for device in select.select(list(self.devices.values()), [], [], timeout)[0]:
                with suppress(BlockingIOError):
                    while True:
                        self.send(os.read(device, 2048))
            now = time.monotonic()
            for link in self.links.values():
                while link.packets and link.packets[0][0] <= now:
                    self.deliver(link.packets.popleft()[1])

    def send(self, packet: bytes) -> None:
        source, destination = packet[15], packet[19]
        if packet[0] >> 4 != 4 or destination not in self.devices:
            return
        if CLIENT in (source, destination):
            self.deliver(packet)
            return
        if self.loses_large_packets in (source, destination) and len(packet) > SMALL_PACKET_BYTES:
            return
        link = self.links[source, destination]
        now = time.monotonic()
        if link.busy_until - now <= QUEUE_PACKETS * 1500 / self.bytes_per_second or link.busy_until <= now:
            link.busy_until = max(link.busy_until, now) + len(packet) / self.bytes_per_second
            link.packets.append((link.busy_until + self.delay, packet))

    def deliver(self, packet: bytes) -> None:
        os.write(self.devices[packet[19]], packet)


def meshstore_command(cluster: Cluster, number: int) -> list[str]:
    nodes = (
        f'[[node]]\nid = {n}\nclient = "{address(n)}:2379"\npeer = "{address(n)}:2380"\nhttp = "{address(n)}:2381"\n'
        for n in NODES
    )
    (cluster.directory / "cluster.toml").write_text('[cluster]\nname = "thin"\n' + "".join(nodes))
    return ["serve", "--insecure", "--config=cluster.toml", f"--node={number}", f"--data=node-{number}"]


def etcd_command(_: Cluster, number: int) -> list[str]:
    url = f"http://{address(number)}"
    initial = ",".join(f"node-{n}=http://{address(n)}:2380" for n in NODES)
    return [
        *(f"--name=node-{number}", f"--data-dir=node-{number}", f"--initial-cluster={initial}", "--log-level=error"),
        *(f"--listen-client-urls={url}:2379", f"--advertise-client-urls={url}:2379"),
        *(f"--listen-peer-urls={url}:2380", f"--initial-advertise-peer-urls={url}:2380"),
        f"--listen-metrics-urls={url}:2381",
    ]


@dataclass
class System:
    name: str
    program: Path
    arguments: Callable[[Cluster, int], list[str]]
    health_path: str

    @contextmanager
    def running(self) -> Iterator[Cluster]:
        with servers.empty(self.program) as cluster:
            for number in NODES:
                host = address(number)
                command = ["ip", "netns", "exec", namespace(number), str(cluster.program)]
                command += self.arguments(cluster, number)
                health = (f"{host}:2381", self.health_path)
                cluster.nodes.append(ProcessNode(number, f"{host}:2379", f"{host}:2380", health, cluster, command))
            cluster.start()
            yield cluster


def put(node: Node, value_bytes: int) -> bool:
    key, value = (base64.b64encode(os.urandom(size)).decode() for size in (8, value_bytes))
    return servers.fetch(node.client, "/v3/kv/put", json.dumps({"key": key, "value": value})) is not None


def revision(node: Node) -> int:
    return int(node.status().get("header", {}).get("revision", 0))


def term(cluster: Cluster) -> int:
    return max(int(node.status().get("raftTerm", 0)) for node in cluster.nodes)


def settle(cluster: Cluster) -> None:
    """Waits until nothing is left on the links."""
    servers.until("a write", lambda: put(cluster.leader(), 1))
    servers.until("equal revisions", lambda: len({revision(node) for node in cluster.nodes}) == 1)


def write_for(cluster: Cluster, seconds: float, value_bytes: int) -> float:
    """The bytes per second that are acknowledged after the warm-up."""
    leader = cluster.leader()
    begin = time.monotonic() + WARM_UP_SECONDS

    def write(_: int) -> int:
        written = 0
        while time.monotonic() < begin + seconds:
            if not put(leader, value_bytes):
                time.sleep(0.1)
            elif begin <= time.monotonic() < begin + seconds:
                written += value_bytes
        return written

    with ThreadPoolExecutor(WRITERS) as writers:
        return sum(writers.map(write, range(WRITERS))) / seconds


def catch_up(cluster: Cluster, network: Network, seconds: float, value_bytes: int) -> float:
    """The bytes per second at which a restarted follower receives what was written while it was down.

    The time is measured from when the follower listens again.
    """
    leader, follower = cluster.leader(), cluster.follower()
    follower.kill()
    rate, network.bytes_per_second = network.bytes_per_second, float("inf")
    with ThreadPoolExecutor(WRITERS) as writers:
        values = sum(writers.map(lambda _: put(leader, value_bytes), range(int(seconds * rate / value_bytes))))
    network.bytes_per_second = rate
    last = revision(leader)
    follower.start()
    servers.until("the follower's start", lambda: listens(follower))
    begin = time.monotonic()
    try:
        servers.until("the follower", lambda: revision(follower) >= last)
    except TimeoutError:
        return 0.0
    return values * value_bytes / (time.monotonic() - begin)


def resume(cluster: Cluster, network: Network) -> float | None:
    """The seconds until a follower acknowledges a write after the leader has become useless; None if it does not."""
    follower = cluster.follower()
    network.loses_large_packets = cluster.leader().number
    begin = time.monotonic()
    acknowledged: list[float] = []

    def write() -> None:
        if put(follower, 4 * SMALL_PACKET_BYTES):
            acknowledged.append(time.monotonic() - begin)

    # Four writes start each second. None waits for the one before it, which may be stuck at the old leader.
    with ThreadPoolExecutor(64) as writers:
        while not acknowledged and time.monotonic() - begin < RESUME_LIMIT_SECONDS:
            writers.submit(write)
            time.sleep(0.25)
    network.loses_large_packets = None
    return min(acknowledged, default=None)


def listens(node: Node) -> bool:
    host, port = node.peer.split(":")
    with socket.socket() as probe:
        return probe.connect_ex((host, int(port))) == 0


def measure(system: System, network: Network, mbit: float, seconds: float) -> bool:
    """Prints a row of the table. Returns whether the target is met."""
    rate = mbit * 125_000
    # Together the writers keep one second's worth of data in flight.
    value_bytes = int(rate / WRITERS)
    network.bytes_per_second = rate
    with system.running() as cluster:
        first_term = term(cluster)
        writes = write_for(cluster, seconds, value_bytes) / rate
        settle(cluster)
        begin = time.monotonic()
        large = f"{time.monotonic() - begin:.1f} s" if put(cluster.leader(), 900 << 10) else "failed"
        settle(cluster)
        caught_up = catch_up(cluster, network, seconds, value_bytes) / rate
        elections = term(cluster) - first_term
    with system.running() as cluster:
        settle(cluster)
        pause = resume(cluster, network)
    resumed = f"over {RESUME_LIMIT_SECONDS} s" if pause is None else f"{pause:.1f} s"
    cells = [f"{mbit:g}", system.name, f"{writes:.0%}", f"{caught_up:.0%}", large, str(elections), resumed]
    print(f"| {' | '.join(cells)} |", flush=True)
    return min(writes, caught_up) >= TARGET and elections == 0 and pause is not None and pause <= RESUME_TARGET_SECONDS


def main() -> int:
    parser = servers.command_line(__doc__)
    parser.add_argument("--mbit", type=float, nargs="+", default=[1, 4, 20], help="the rates of a link, in Mbit/s")
    parser.add_argument("--round-trip-ms", type=float, default=100, help="between two nodes")
    parser.add_argument("--seconds", type=float, default=20, help="of writes, and of data to catch up on")
    parser.add_argument("--alone", action="store_true", help="leave etcd out")
    options = parser.parse_args()
    ours = System("meshstore", options.binary, meshstore_command, "/readyz")
    theirs = System("etcd", options.etcd / "etcd", etcd_command, "/health")
    print("| Mbit/s | | writes | catch-up | one value of 900 KiB | elections | writes resume after |")
    print("|---:|---|---:|---:|---:|---:|---:|")
    is_met = True
    with ExitStack() as cleanup:
        network = Network(cleanup, options.round_trip_ms / 1000)
        for mbit in options.mbit:
            is_met &= measure(ours, network, mbit, options.seconds)
            if not options.alone:
                measure(theirs, network, mbit, options.seconds)
    return 0 if is_met else 1


if __name__ == "__main__":
    sys.exit(main())
