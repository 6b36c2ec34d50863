"""Real nodes for tests, with fault injection: a fixture around `meshstore dev`."""

from __future__ import annotations

import json
import os
import secrets
import shutil
import socket
import subprocess
import weakref
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from datetime import timedelta
from importlib import metadata
from pathlib import Path
from typing import Any, TypeVar, Union

import meshstore

__all__ = ["Cluster", "LocalCluster", "command"]

Nodes = Union[int, str, Iterable[int]]
"""An id, several, or `"leader"`, `"follower"`, `"followers"` or `"all"`."""

_Self = TypeVar("_Self", bound="Cluster")

# A single node has no peers to wait for, so it may elect itself at once.
_SINGLE_NODE_CONFIG = "[raft]\nheartbeat_ms = 10\nelection_min_ms = 25\nelection_max_ms = 30\n"

# The ports of `meshstore dev`. They are below the kernel's range of ephemeral ports.
_PORTS = range(10_100, 20_000)


def command() -> str:
    """The path of the binary: `MESHSTORE_BINARY`, the one bundled with this package, or the one on the PATH."""
    if named := os.environ.get("MESHSTORE_BINARY"):
        return named
    with suppress(metadata.PackageNotFoundError):
        for file in metadata.files("meshstore") or ():
            if file.match("bin/meshstore") and Path(file.locate()).is_file():
                return str(Path(file.locate()).resolve())
    if found := shutil.which("meshstore"):
        return found
    raise FileNotFoundError("the command meshstore was not found; install the wheel, or set MESHSTORE_BINARY")


class Cluster:
    """Nodes on free ports, with temporary data. They run during a `with` block, and never outlive this process.

    A fault is active when its method returns, and lasts until `heal`. Durations are seconds or a `timedelta`. Failed operations
    raise `RuntimeError`.
    """

    directory: Path
    """Where the nodes' data and logs are."""

    def __init__(
        self,
        size: int = 3,
        *,
        tls: bool = False,
        load: Iterable[str | os.PathLike[str]] = (),
        settings: Mapping[str, object] | None = None,
    ) -> None:
        """`load` names mesh files, manifests or a backup. `settings` change `cluster.toml`: `{"raft.lease_reads": True}`."""
        if isinstance(load, (str, os.PathLike)):
            load = [load]
        self._options = [f"--nodes={size}", *(["--tls"] if tls else [])]
        self._options += [f"--load={os.fspath(path)}" for path in load]
        self._options += [
            f"--set={name}={json.dumps(value, ensure_ascii=False)}" for name, value in (settings or {}).items()
        ]
        self._environment: dict[str, str] = {}
        self._supervisor: subprocess.Popen[str] | None = None

    @property
    def env(self) -> dict[str, str]:
        """The environment variables that point another process at the cluster."""
        if not self._environment:
            raise RuntimeError("the cluster has no addresses before it is started")
        return dict(self._environment)

    @property
    def endpoint(self) -> str:
        """A comma-separated list of each node's `host:port`."""
        return self.env["MESHSTORE_ENDPOINTS"]

    @property
    def url(self) -> str:
        """The URL for `meshstore.connect`."""
        return f"meshstore://{self.endpoint}"

    def connect(self, *, service: str = "") -> meshstore.Client:
        """Returns a client, ignoring credentials in the environment. With `tls=True` it authenticates as the administrator."""
        return meshstore.connect(self.url, service=service, env=self.env)

    def start(self) -> None:
        """Starts the cluster, or heals it if it is running, and waits until all nodes are ready."""
        if self._supervisor:
            self.heal()
            return
        self._command = command()
        # Start it in a new session, so that Ctrl-C reaches only the tests, which then stop the cluster.
        supervisor = self._supervisor = subprocess.Popen(
            [self._command, "dev", "--json", "--until-stdin", *self._options],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            encoding="utf-8",
            # Variables such as MESHSTORE_ENGINE are meant for the developer's own nodes.
            env={name: value for name, value in os.environ.items() if not name.startswith("MESHSTORE_")},
            start_new_session=True,
        )
        line = supervisor.stdout and supervisor.stdout.readline()
        if not line:
            self._supervisor = None
            raise _failure(supervisor.communicate()[1])
        self._adopt(json.loads(line))

    def stop(self) -> None:
        """Kills all nodes."""
        supervisor, self._supervisor = self._supervisor, None
        if supervisor:
            # Closing the pipe is not enough if a forked process holds it, too.
            supervisor.communicate("\n")

    def __enter__(self: _Self) -> _Self:
        try:
            self.start()
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def leader(self) -> int:
        """Waits for a leader that has a majority, and returns its id."""
        return int(self._ask("leader")["nodes"][0])

    def partition(self, *groups: Nodes, one_way: bool = False) -> None:
        """Isolates one group from all other nodes, or several from each other. `one_way` blocks only what the first sends.

        A group may be `"clients"`. Instead of groups it takes a shape: `"halves"`, `"bridge"` or `"ring"`.
        """
        self.run("partition", *map(_nodes, groups), *(["--one-way"] if one_way else []))

    def kill(self, node: Nodes) -> None:
        """Kills a node, or several, with SIGKILL. The data stays."""
        self.run("kill", _nodes(node))

    def pause(self, nodes: Nodes) -> None:
        """Freezes nodes with SIGSTOP."""
        self.run("pause", _nodes(nodes))

    def resume(self, nodes: Nodes = "all") -> None:
        """Resumes paused nodes."""
        self.run("resume", _nodes(nodes))

    def restart(self, nodes: Nodes) -> None:
        """Restarts nodes one at a time. Running nodes are stopped first."""
        self.run("restart", _nodes(nodes))

    def delay(self, nodes: Nodes, by: float | timedelta) -> None:
        """Adds latency to all traffic to and from the nodes."""
        self.run("delay", _nodes(nodes), _time(by))

    def skew(self, nodes: Nodes, by: float | timedelta) -> None:
        """Sets the wall clock of nodes ahead, or back if `by` is negative."""
        self.run("skew", _nodes(nodes), _time(by))

    def slow_disk(self, nodes: Nodes, by: float | timedelta) -> None:
        """Adds latency to each disk sync on the nodes."""
        self.run("slow-disk", _nodes(nodes), _time(by))

    def fill_disk(self, nodes: Nodes = "all") -> None:
        """Simulates a full disk on the nodes."""
        self.run("fill-disk", _nodes(nodes))

    def lag(self, nodes: Nodes, by: float | timedelta) -> None:
        """Delays applying committed writes on the nodes by up to the given duration."""
        self.run("lag", _nodes(nodes), _time(by))

    def drop_answers(self, nodes: Nodes = "all", *, percent: int = 100) -> None:
        """Makes nodes execute writes but drop the given percentage of responses."""
        self.run("drop-answers", _nodes(nodes), f"--percent={percent}")

    def add(self) -> int:
        """Adds a voter, and returns its id."""
        added = self._ask("add")
        self._adopt(self._ask("status"))
        return int(added["nodes"][0])

    def remove(self, node: int | str) -> None:
        """Removes a node permanently."""
        self.run("remove", _nodes(node))
        self._adopt(self._ask("status"))

    def heal(self) -> None:
        """Clears all faults, starts the nodes that are down, and waits until all are ready."""
        self.run("heal")

    @contextmanager
    def chaos(self, seed: int, *, faults: Iterable[str] = ()) -> Iterator[None]:
        """Injects faults on a seeded schedule during a `with` block, then heals the cluster. `faults` restricts them by name."""
        names = faults if isinstance(faults, str) else ",".join(faults)
        self.run("chaos", f"--seed={seed}", *([f"--faults={names}"] if names else []))
        try:
            yield
        finally:
            self.heal()

    def timeline(self) -> str:
        """The faults and elections so far, a line for each."""
        return self.run("timeline")

    def run(self, *words: str) -> str:
        """Runs any command of `meshstore dev` on this cluster, such as `"hang-disk", "leader"`, and returns its output."""
        if not self._supervisor:
            raise RuntimeError("the cluster is not running; use it in a `with` block, or call `start`")
        arguments = [self._command, "dev", f"--cluster={self.directory}", *words]
        done = subprocess.run(arguments, stdin=subprocess.DEVNULL, capture_output=True, encoding="utf-8", check=False)
        if done.returncode:
            raise _failure(done.stderr)
        return done.stdout

    def _adopt(self, status: Mapping[str, Any]) -> None:
        self.directory = Path(status["directory"])
        self._environment = {name: value for name, value in status["environment"].items() if value is not None}

    def _ask(self, name: str) -> Any:
        return json.loads(self.run(name, "--json"))


class LocalCluster(Cluster):
    """A cluster that keeps its files in a directory, with a `cluster.toml` that you can change before it starts."""

    def __init__(
        self, directory: str | os.PathLike[str], *, size: int = 1, engine: str = "memory", config: str = ""
    ) -> None:
        """`engine` is the index backend: `memory` or `sled`. `config` is added to `cluster.toml`, such as `[limits]`."""
        if size < 1:
            raise meshstore.errors.invalid("size", "must be 1 or more")
        super().__init__(size)
        self.directory = Path(directory).resolve()
        self.config_file = self.directory / "cluster.toml"
        self._options = [f"--config={self.config_file}", f"--data={self.directory}"]
        tables = [f'[cluster]\nname = "test"\n[storage]\nengine = "{engine}"\nreserve_mib = 16\n', config]
        if size == 1 and "[raft]" not in config:
            tables.append(_SINGLE_NODE_CONFIG)
        clients = [self._claim_address() for _ in range(size)]
        for id, client in enumerate(clients, start=1):
            peer = self._claim_address()
            http = self._claim_address()
            tables.append(f'[[node]]\nid = {id}\nclient = "{client}"\npeer = "{peer}"\nhttp = "{http}"\n')
        self.directory.mkdir(parents=True, exist_ok=True)
        self.config_file.write_text("\n".join(tables))
        self._environment = {"MESHSTORE_ENDPOINTS": ",".join(clients)}
        self._size = size

    def start(self) -> None:
        """Starts the cluster, or heals it if it is running, and waits until all nodes are ready."""
        # Node 1 has its data in `1` and its log in `1.log`. `meshstore dev` finds them through links.
        for id in range(1, self._size + 1):
            (self.directory / str(id)).mkdir(mode=0o700, exist_ok=True)
            for name in (str(id), f"{id}.log"):
                with suppress(FileExistsError):
                    (self.directory / f"node-{name}").symlink_to(name)
        super().start()

    def _claim_address(self) -> str:
        """A free address that no other cluster chooses while this object lives, even while its nodes are down.

        As in `meshstore dev`, the TCP port is reserved by binding a UDP socket to the same port number.
        """
        start = secrets.randbelow(len(_PORTS))
        for port in (*_PORTS[start:], *_PORTS[:start]):
            with ExitStack() as cleanup:
                claim = cleanup.enter_context(socket.socket(type=socket.SOCK_DGRAM))
                with suppress(OSError):
                    claim.bind(("127.0.0.1", port))
                    socket.create_server(("127.0.0.1", port)).close()
                    weakref.finalize(self, cleanup.pop_all().close)
                    return f"127.0.0.1:{port}"
        raise RuntimeError(f"cannot listen at 127.0.0.1 on any port from {_PORTS[0]} to {_PORTS[-1]}")


def _nodes(nodes: Nodes) -> str:
    return str(nodes) if isinstance(nodes, (int, str)) else ",".join(map(str, nodes))


def _time(time: float | timedelta) -> str:
    seconds = time.total_seconds() if isinstance(time, timedelta) else time
    return f"{round(seconds * 1000)}ms"


def _failure(stderr: str) -> RuntimeError:
    with suppress(ValueError):
        stderr = json.loads(stderr)["error"]["message"]
    return RuntimeError(f"meshstore dev: {stderr.strip().removeprefix('error: ')}")
