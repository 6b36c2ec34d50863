"""Real nodes for tests, each a process on free ports of the loopback interface."""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
import time
from contextlib import ExitStack, closing, suppress
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from importlib import metadata
from pathlib import Path

import meshstore

__all__ = ["LocalCluster", "command"]

_START_TIMEOUT_S = 60
# A single node has nobody to wait for, so it may elect itself at once.
_SINGLE_NODE_CONFIG = "[raft]\nheartbeat_ms = 10\nelection_min_ms = 25\nelection_max_ms = 30\n"


def command() -> str:
    """The path of the command: `MESHSTORE_BINARY`, the one of this package, or the one on the PATH."""
    if named := os.environ.get("MESHSTORE_BINARY"):
        return named
    with suppress(metadata.PackageNotFoundError):
        for file in metadata.files("meshstore") or ():
            if file.match("bin/meshstore") and Path(file.locate()).is_file():
                return str(Path(file.locate()).resolve())
    if found := shutil.which("meshstore"):
        return found
    raise FileNotFoundError("the command meshstore was not found; install the wheel, or set MESHSTORE_BINARY")


class LocalCluster:
    """Nodes with their files in a directory. They run during a `with` block."""

    def __init__(
        self, directory: str | os.PathLike[str], *, size: int = 1, engine: str = "memory", config: str = ""
    ) -> None:
        """`engine` holds the index: `memory` or `sled`. `config` is added to `cluster.toml`, such as `[limits]`."""
        if size < 1:
            raise meshstore.errors.invalid("size", "must be 1 or more")
        self.directory = Path(directory).resolve()
        self.directory.mkdir(parents=True, exist_ok=True)
        self.config_file = self.directory / "cluster.toml"
        ports = iter(_free_ports(3 * size))
        self._ports = {id: {name: next(ports) for name in ("client", "peer", "http")} for id in range(1, size + 1)}
        self._processes: dict[int, subprocess.Popen[bytes]] = {}
        tables = [f'[cluster]\nname = "test"\n[storage]\nengine = "{engine}"\nreserve_mib = 16\n', config]
        if size == 1 and "[raft]" not in config:
            tables.append(_SINGLE_NODE_CONFIG)
        for id, ports_of_node in self._ports.items():
            addresses = "".join(f'{name} = "127.0.0.1:{port}"\n' for name, port in ports_of_node.items())
            tables.append(f"[[node]]\nid = {id}\n{addresses}")
        self.config_file.write_text("\n".join(tables))

    @property
    def endpoint(self) -> str:
        """`host:port` of each node, with commas between them."""
        return ",".join(f"127.0.0.1:{ports['client']}" for ports in self._ports.values())

    @property
    def url(self) -> str:
        """The URL for `meshstore.connect`."""
        return f"meshstore://{self.endpoint}"

    def connect(self, *, service: str = "") -> meshstore.Client:
        """A client without TLS, whatever credentials the environment has."""
        return meshstore.connect(self.url, service=service, env={})

    def start(self) -> None:
        """Starts the nodes that are not running, and waits until they are ready."""
        # Variables such as MESHSTORE_NODE are meant for the developer's own nodes.
        env = {name: value for name, value in os.environ.items() if not name.startswith("MESHSTORE_")}
        for id in self._ports.keys() - self._processes.keys():
            arguments = ["--config", str(self.config_file), "--node", str(id), "--data", str(self.directory / str(id))]
            with self._log(id).open("ab") as log:
                # In a session of its own, so that Ctrl-C reaches only the tests, which then stop it.
                self._processes[id] = subprocess.Popen(
                    [command(), "serve", *arguments],
                    stdin=subprocess.DEVNULL,
                    stdout=log,
                    stderr=log,
                    env=env,
                    start_new_session=True,
                )
        deadline = time.monotonic() + _START_TIMEOUT_S
        for id, process in self._processes.items():
            while not _is_ready(self._ports[id]["http"]):
                if process.poll() is not None or time.monotonic() > deadline:
                    raise RuntimeError(
                        f"node {id} did not start; its log ends with:\n{self._log(id).read_text()[-2000:]}"
                    )
                time.sleep(0.01)

    def kill(self, node: int) -> None:
        """Kills a node. Its data stays, and `start` starts it again."""
        process = self._processes.pop(node)
        process.kill()
        process.wait()

    def stop(self) -> None:
        """Kills all nodes."""
        for node in list(self._processes):
            self.kill(node)

    def __enter__(self) -> LocalCluster:
        try:
            self.start()
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def _log(self, node: int) -> Path:
        return self.directory / f"{node}.log"


def _free_ports(count: int) -> list[int]:
    with ExitStack() as sockets:
        return [sockets.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


def _is_ready(port: int) -> bool:
    with suppress(OSError, HTTPException), closing(HTTPConnection("127.0.0.1", port, timeout=2)) as connection:
        connection.request("GET", "/readyz")
        return connection.getresponse().status == HTTPStatus.OK
    return False
