"""The graph of a mesh at one revision, and the shortest paths in it.

The rules are those at `rpc Paths` in `presence.proto`, so that every client finds the same paths as the store. Python orders
strings by their code points, which is the order of their UTF-8 bytes.
"""

from __future__ import annotations

import heapq
import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Literal

from ._link import Fields
from .errors import invalid

Metric = Literal["cost", "latency"]

_DRAINED = "STATUS_STOPPING"
_MAX_WEIGHT = 2**32 - 1


@dataclass(frozen=True)
class Path:
    """The shortest paths to one destination."""

    cost: int
    """The sum of the routes' costs, or of the latencies in microseconds."""
    next_hops: tuple[str, ...]
    """All neighbours that lie on a shortest path, ordered by name."""
    nodes: tuple[str, ...]
    """The names along one shortest path, with both of its ends."""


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


class Graph:
    """The items of a graph watch. It never changes, so threads can share it. Paths are computed when they are first needed."""

    def __init__(self, source: str, revision: int, items: dict[str, Fields]) -> None:
        """`source` names the node where paths begin. `items` are `GraphChange` messages by their keys."""
        self.source = source
        self.revision = revision
        self.items = items
        self._paths: dict[Metric, dict[str, Path]] = {}

    def changed(self, revision: int, changes: Mapping[str, Fields]) -> Graph:
        """The graph after the changes of whole transactions; this one if none of them concerns it."""
        items = dict(self.items)
        has_changed = False
        # Routes come last, since only its ends tell whether a route belongs to this mesh.
        for change in sorted(changes.values(), key=lambda change: change["route"] is not None):
            route = change["route"]
            is_own_route = route is not None and route["source_node_id"] in items and route["target_node_id"] in items
            if is_own_route or any(change[kind] is not None for kind in ("node", "presence", "links")):
                items[change["key"]] = change
                has_changed = True
            elif items.pop(change["key"], None) is not None:
                has_changed = True
        return Graph(self.source, revision, items) if has_changed else self

    @cached_property
    def nodes(self) -> dict[str, Fields]:
        """The nodes by their names."""
        return {node["node_name"]: node for node in self._all("node")}

    def paths(self, metric: Metric) -> dict[str, Path]:
        """The paths to all reachable nodes, including the source. There are none if the source has left the mesh."""
        if metric not in self._paths:
            self._paths[metric] = _shortest_paths(self._hops(metric), self.source) if self.source in self.nodes else {}
        return self._paths[metric]

    def _all(self, kind: str) -> Iterator[Fields]:
        return (item[kind] for item in self.items.values() if item[kind] is not None)

    def _hops(self, metric: Metric) -> dict[str, dict[str, int]]:
        """The weights of usable hops, keyed by source and then target node name."""
        present = {presence["node_id"] for presence in self._all("presence")}
        names = {node["node_id"]: name for name, node in self.nodes.items() if node["node_id"] in present}
        reports = {
            (names[links["node_id"]], report["peer"]): report
            for links in self._all("links")
            if links["node_id"] in names
            for report in links["links"]
        }
        hops: dict[str, dict[str, int]] = {name: {} for name in self.nodes}
        for route in self._all("route"):
            source, target = names.get(route["source_node_id"]), names.get(route["target_node_id"])
            if source is None or target is None or route["status"] == _DRAINED:
                continue
            for a, b in [(source, target), (target, source)] if route["bidirectional"] else [(source, target)]:
                observed = [reports[ends] for ends in ((a, b), (b, a)) if ends in reports]
                may_send = a == self.source or self.nodes[a]["status"] != _DRAINED
                if may_send and observed and all(report["up"] for report in observed):
                    hops[a][b] = min(_weight(metric, route, observed), hops[a].get(b, _MAX_WEIGHT))
        return hops


def _weight(metric: Metric, route: Fields, reports: list[Fields]) -> int:
    """The weight of a hop. The sending node's report takes precedence."""
    if metric == "cost":
        weight = route["cost"]
    else:
        measured = [report["latency_us"] for report in reports if report["latency_us"] is not None]
        weight = measured[0] if measured else route["latency"] * 1000 + 0.5
    return math.floor(min(max(float(weight), 1), _MAX_WEIGHT))


def _shortest_paths(hops: dict[str, dict[str, int]], source: str) -> dict[str, Path]:
    """Dijkstra's algorithm. Weights are at least 1, so all shortest paths to a node are known when it leaves the queue."""
    paths = {source: Path(0, (), (source,))}
    queue = [(0, source)]
    while queue:
        cost, name = heapq.heappop(queue)
        path = paths[name]
        if cost > path.cost:
            continue
        for neighbour, weight in hops[name].items():
            found = Path(cost + weight, path.next_hops or (neighbour,), (*path.nodes, neighbour))
            known = paths.get(neighbour)
            if known is None or found.cost < known.cost:
                paths[neighbour] = found
                heapq.heappush(queue, (found.cost, neighbour))
            elif found.cost == known.cost:
                next_hops = tuple(sorted({*known.next_hops, *found.next_hops}))
                paths[neighbour] = Path(found.cost, next_hops, min(known.nodes, found.nodes))
    return paths
