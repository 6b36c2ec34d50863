"""Runs CoreDNS and dig as the section "DNS" of the services guide shows them, with only addresses and ports changed."""

import re
import secrets
import shlex
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from meshstore.testing import Cluster

from waiting import until

GUIDE = Path(__file__).parents[2] / "docs/guides/services.md"
GUIDE_PORT = "1053"
# Above the ports of `meshstore dev`, and below the ephemeral ports.
PORTS = range(20_000, 30_000)


def blocks(language: str) -> list[str]:
    """The code blocks of the guide's section that are in this language."""
    section = GUIDE.read_text().partition("\n## DNS\n")[2].partition("\n## ")[0]
    return re.findall(rf"^```{language}\n(.*?)^```$", section, re.MULTILINE | re.DOTALL)


def settings() -> dict[str, str]:
    """The guide's setting for the nodes."""
    [(section, name, value)] = re.findall(r'\[(\w+)\]\n(\w+) = "(.*)"', blocks("toml")[0])
    return {f"{section}.{name}": value}


@dataclass(frozen=True)
class Resolver:
    """A running CoreDNS."""

    port: int

    def run(self, command: str) -> list[str]:
        """Runs a `dig` command of the guide, and returns the lines of its output, sorted."""
        arguments = [str(self.port) if word == GUIDE_PORT else word for word in shlex.split(command)]
        output = subprocess.run(arguments, capture_output=True, encoding="utf-8", check=False).stdout
        return sorted(output.splitlines())

    def dig(self, name: str, record_type: str = "A") -> list[str]:
        """The records of a name.

        On failure, returns all output, so that a failure is not mistaken for an absent instance.
        """
        lines = self.run(f"dig @127.0.0.1 -p {self.port} +noall +comments +answer {name} {record_type}")
        if not any(re.search("status: (NOERROR|NXDOMAIN)", line) for line in lines):
            return ["dig has failed", *lines]
        return sorted(line.split(maxsplit=4)[4] for line in lines if line and not line.startswith(";"))


@contextmanager
def serve(cluster: Cluster, directory: Path) -> Iterator[Resolver]:
    """Runs CoreDNS in a directory.

    For a cluster with TLS, the directory must contain the files that the guide names.
    """
    corefile, secured_plugin = blocks("text")
    scheme = "http"
    if "MESHSTORE_CA" in cluster.env:
        corefile = re.sub(r"etcd \{.*?\}", secured_plugin, corefile, flags=re.DOTALL)
        scheme = "https"
    endpoints = " ".join(f"{scheme}://{address}" for address in cluster.endpoint.split(","))
    port = _free_port()
    corefile = re.sub("endpoint .*", f"endpoint {endpoints}", corefile).replace(f":{GUIDE_PORT} ", f":{port} ")
    (directory / "Corefile").write_text(corefile)
    with subprocess.Popen(["coredns", "-conf", "Corefile"], cwd=directory) as process:
        try:
            until(lambda: process.poll() is not None or _is_listening(port))
            assert process.returncode is None, "CoreDNS has exited"
            yield Resolver(port)
        finally:
            process.kill()


def _free_port() -> int:
    for _ in PORTS:
        port = secrets.choice(PORTS)
        with socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp, suppress(OSError):
            tcp.bind(("127.0.0.1", port))
            udp.bind(("127.0.0.1", port))
            return port
    raise RuntimeError(f"cannot listen at 127.0.0.1 on a port from {PORTS[0]} to {PORTS[-1]}")


def _is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
