"""Shortest paths. An engine computes its paths locally, from a copy of the graph that the native module keeps current."""

from __future__ import annotations

import threading
from dataclasses import dataclass
from typing import Callable, Literal

from . import _native
from ._arguments import Seconds, text, timeout_ms
from ._link import Fields, Handle, Link
from ._modes import M, operation
from .errors import Closed, DeadlineExceeded, invalid

Metric = Literal["cost", "latency"]


@dataclass(frozen=True)
class Path:
    """The shortest paths to one destination."""

    cost: int
    """The sum of the routes' costs, or of the latencies in microseconds."""
    next_hops: tuple[str, ...]
    """All neighbours that lie on a shortest path, ordered by name."""
    nodes: tuple[str, ...]
    """The node names along one shortest path, including both ends."""


@dataclass(frozen=True)
class FoundPaths:
    """The paths from one node at one revision."""

    revision: int
    paths: dict[str, Path]
    """Keyed by destination name."""
    unreachable: list[str]


def checked_metric(metric: Metric) -> Metric:
    if metric not in ("cost", "latency"):
        raise invalid("metric", "must be cost or latency")
    return metric


def path_of(fields: Fields) -> Path:
    return Path(fields["cost"], tuple(fields["next_hops"]), tuple(fields["nodes"]))


class Paths(Handle[M]):
    """The shortest paths from an engine's node, kept up to date until the engine leaves.

    Only `changed` blocks. While the cluster is unreachable, results reflect the last known revision.
    """

    def __init__(self, link: Link[M], follower: _native.GraphFollower, node: str, metric: Metric) -> None:
        super().__init__(link)
        self._follower = follower
        self._node = node
        self._metric = metric
        self._seen_revision = 0

    @property
    def revision(self) -> int:
        """The revision of the last change of the graph, or the one at which it was read."""
        return self._follower.graph().revision

    def next_hop(self, to: str) -> str | None:
        """The next hop to a node, with ties broken by name. None if the node is unreachable or is the engine's own."""
        path = self.path(to)
        return path.next_hops[0] if path is not None and path.next_hops else None

    def path(self, to: str) -> Path | None:
        """The cost, all next hops and one complete path to a node; None if it is unreachable."""
        fields = self._follower.graph().path(self._metric, text("to", to))
        return None if fields is None else path_of(fields)

    def snapshot(self) -> FoundPaths:
        """A consistent snapshot of the paths to all other nodes. It does not reflect later changes."""
        graph = self._follower.graph()
        others = sorted(graph.destinations())
        reached = {name: path_of(fields) for name in others if (fields := graph.path(self._metric, name))}
        return FoundPaths(graph.revision, reached, [name for name in others if name not in reached])

    def node(self, name: str) -> Fields | None:
        """A node of the mesh, with its `ip_address` and `port`; None if there is none of this name."""
        return self._follower.graph().node(text("name", name))

    @operation
    async def changed(self, timeout: Seconds | None = None) -> bool:
        """Waits up to `timeout` for a graph change since this method last returned True, and returns whether there was one.

        The paths may be the same as before. Raises the error that has ended the watch: `Closed` once the engine has left.
        """
        has_changed = await self._mode.wait(self._follower.changed(self._seen_revision, timeout_ms(timeout)))
        if has_changed is None:
            raise Closed(f"the engine {self._node} has left, so its paths no longer change; join again")
        if has_changed:
            self._seen_revision = self.revision
        return has_changed


class SharedGraph:
    """The copy of the graph that all `Paths` objects of one engine share. It is requested when it is first needed."""

    def __init__(self, node: str, follow: Callable[[], _native.GraphFollower]) -> None:
        self._node = node
        self._follow = follow
        self._lock = threading.Lock()
        self._follower: _native.GraphFollower | None = None
        self._is_closed = False

    async def paths(self, link: Link[M], metric: Metric, timeout: Seconds) -> Paths[M]:
        checked_metric(metric)
        wait_ms = timeout_ms(timeout)
        with self._lock:
            if self._is_closed or link.closed:
                raise Closed(f"the engine {self._node} has left, so it has no paths; join again")
            if self._follower is None or self._follower.has_failed():
                self._follower = self._follow()
                link.resources.watches.add(self._follower)
            paths = Paths(link, self._follower, self._node, metric)
        if not await Paths.changed.coroutine(paths, timeout):
            raise DeadlineExceeded(f"the graph for the paths of {self._node} did not arrive in {wait_ms} ms; try again")
        return paths

    def close(self) -> None:
        with self._lock:
            self._is_closed = True
            if self._follower is not None:
                self._follower.close()
