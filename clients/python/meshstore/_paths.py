"""Locally computed paths: a thread keeps a copy of the mesh's graph current through one watch.

It is a thread in asyncio, too. So the paths belong to no event loop, and follow changes while a loop is blocked. The copy always
shows one revision: a transaction is applied atomically, and a resync is buffered separately.
"""

from __future__ import annotations

import os
import threading
from concurrent.futures import Future

from . import _native
from ._arguments import FOREVER_MS, Seconds, text, timeout_ms
from ._graph import FoundPaths, Graph, Metric, Path, checked_metric
from ._link import Fields, Handle, Link
from ._modes import Asyncio, Blocking, M, block_on, operation
from .errors import Closed


class GraphFollower:
    """The copy of a graph, and the thread that keeps it current until `close`."""

    def __init__(self, connection: _native.Connection, node: str, address: str) -> None:
        self._connection = connection
        self._address = address
        self._pid = os.getpid()
        self._empty = Graph(node, 0, {})
        self.graph = self._empty
        """Empty, and at revision 0, until the whole graph has arrived."""
        self.error: Exception | None = None
        """Why the graph no longer follows changes."""
        self._lock = threading.Lock()
        self._waiters: set[Future[None]] = set()
        self._stream: _native.Watch | None = None
        threading.Thread(target=self._run, name=f"meshstore paths of {node}", daemon=True).start()

    async def wait(self, mode: Blocking | Asyncio, after: int, wait_ms: int) -> bool:
        """Waits until the graph is newer than a revision, and returns whether that happened in time."""
        if self._pid != os.getpid():
            raise Closed(f"the paths of {self._empty.source} follow changes only in the process that has joined")
        waiter: Future[None] = Future()
        with self._lock:
            must_wait = self.graph.revision <= after and self.error is None
            self._waiters.add(waiter)
        try:
            if must_wait:
                await mode.wait_for_thread(waiter, wait_ms / 1000)
        finally:
            with self._lock:
                self._waiters.discard(waiter)
        if self.graph.revision <= after and self.error is not None:
            raise self.error
        return self.graph.revision > after

    def close(self) -> None:
        self._end(Closed(f"the engine {self._empty.source} has left, so its paths no longer change; join again"))

    def _end(self, error: Exception) -> None:
        with self._lock:
            self.error = self.error or error
        self._wake()
        if self._stream is not None:
            self._stream.close()

    def _wake(self) -> None:
        with self._lock:
            waiters, self._waiters = self._waiters, set()
        for waiter in waiters:
            if waiter.set_running_or_notify_cancel():
                waiter.set_result(None)

    def _run(self) -> None:
        try:
            node = block_on(self._connection.call("Topology/ShowNode", {"node_name": self._address}))["node"]
            request = {"graph": {"mesh_id": node["mesh_id"]}, "current": True}
            while self.error is None:
                self._stream = block_on(self._connection.watch(request))
                self._follow(self._stream)
                self._stream.close()
        except Exception as error:
            self._end(error)

    def _follow(self, stream: _native.Watch) -> None:
        """Applies the events of a watch, until the follower is closed, or the watch has missed deletions."""
        graph = self._empty
        collected: dict[str, Fields] = {}
        while self.error is None:
            event = stream.take()
            if event is None:
                block_on(stream.ready(FOREVER_MS))
                continue
            kind, revision, changes = event
            if kind == "reset":
                return
            collected.update((change["graph"]["key"], change["graph"]) for change in changes)
            if kind in ("changes", "current"):
                graph = graph.changed(revision, collected)
                collected = {}
                if kind == "current":
                    graph = Graph(graph.source, revision, graph.items)
                if graph.revision > self.graph.revision:
                    self.graph = graph
                    self._wake()


class Paths(Handle[M]):
    """The shortest paths from an engine's node, which follow every change until the engine leaves.

    Only `changed` blocks. While the cluster is unreachable, results reflect the last known revision.
    """

    def __init__(self, link: Link[M], follower: GraphFollower, metric: Metric) -> None:
        super().__init__(link)
        self._follower = follower
        self._metric = checked_metric(metric)
        self._seen_revision = follower.graph.revision

    @property
    def revision(self) -> int:
        """The revision of the last change of the graph, or the one at which it was read."""
        return self._follower.graph.revision

    def next_hop(self, to: str) -> str | None:
        """The next hop to a node, with ties broken by name. None if the node is unreachable or is the engine's own."""
        path = self.path(to)
        return path.next_hops[0] if path is not None and path.next_hops else None

    def path(self, to: str) -> Path | None:
        """The cost, all next hops and one complete path to a node; None if it is unreachable."""
        return self._follower.graph.paths(self._metric).get(text("to", to))

    def snapshot(self) -> FoundPaths:
        """A consistent snapshot of the paths to all other nodes. It does not reflect later changes."""
        graph = self._follower.graph
        paths = graph.paths(self._metric)
        others = sorted(graph.nodes.keys() - {graph.source})
        reached = {name: paths[name] for name in others if name in paths}
        return FoundPaths(graph.revision, reached, [name for name in others if name not in paths])

    def node(self, name: str) -> Fields | None:
        """A node of the mesh, with its `ip_address` and `port`; None if there is none of this name."""
        node = self._follower.graph.nodes.get(text("name", name))
        return None if node is None else dict(node)

    @operation
    async def changed(self, timeout: Seconds | None = None) -> bool:
        """Waits up to `timeout` for a graph change since this method last returned True, and returns whether there was one.

        The paths may be the same as before. Raises the error that has ended the watch: `Closed` once the engine has left.
        """
        if not await self._follower.wait(self._mode, self._seen_revision, timeout_ms(timeout)):
            return False
        self._seen_revision = self.revision
        return True
