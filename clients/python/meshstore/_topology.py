"""Meshes with their nodes, routes and regions, and the history of their changes.

Arguments and results have the names of `topology.proto`, which explains each field.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any, Literal, TypedDict

from . import _json, _native
from ._arguments import Seconds, as_list, non_negative, positive_milliseconds, text
from ._link import Fields, Handle, Link
from ._modes import M, operation
from ._paths import FoundPaths, Metric, checked_metric, path_of
from ._results import Pages
from ._watch import Watch
from ._writes import write_operation
from .errors import invalid, wrong_type

if TYPE_CHECKING:
    from typing_extensions import Unpack


class MeshFields(TypedDict, total=False):
    mesh_name: str
    mesh_description: str
    allow_join: Literal["OPEN", "KEY_REQUIRED", "CLOSED"]
    join_key: str
    status: str


class NodeFields(TypedDict, total=False):
    node_name: str
    node_description: str
    node_platform: str
    node_version: str
    region_id: str
    public_key: str
    ip_address: str
    port: int
    status: str


class RouteFields(TypedDict, total=False):
    bidirectional: bool
    latency: float
    bandwidth: float
    cost: int
    status: str


class RegionFields(TypedDict, total=False):
    region_name: str
    region_description: str
    region_type: str
    region_location: str
    latitude: float
    longitude: float
    global_region: bool
    status: str


class Topology(Handle[M]):
    """Manages the topology of meshes. A write returns the id of the item that it creates, or else its revision."""

    def __init__(self, link: Link[M], note: Fields | None = None) -> None:
        super().__init__(link)
        self._note = note

    def because(self, reason: str, *, author: str = "") -> Topology[M]:
        """Returns a handle that records this reason with each change, and this author after the caller."""
        return Topology(self._link, {"reason": reason, "author": author})

    @write_operation
    async def seed_mesh(self, mesh: MeshFields, node: NodeFields) -> tuple[str, str]:
        """Creates a mesh with its first node, and returns both ids."""
        response = await self._change("SeedMesh", mesh=mesh, node=node)
        return response["mesh_id"], response["node_id"]

    @write_operation
    async def modify_mesh(self, mesh_id: str, **fields: Unpack[MeshFields]) -> int:
        """Changes the given fields of a mesh."""
        return await self._write("ModifyMesh", mesh_id=mesh_id, fields=fields)

    @write_operation
    async def delete_mesh(self, mesh_id: str) -> int:
        """Deletes a mesh with its nodes and routes."""
        return await self._write("DeleteMesh", mesh_id=mesh_id)

    @write_operation
    async def join_mesh(self, mesh_id: str, *, join_key: str = "", **node: Unpack[NodeFields]) -> str:
        """Adds a node to a mesh."""
        return str((await self._change("JoinMesh", mesh_id=mesh_id, join_key=join_key, node=node))["id"])

    @write_operation
    async def modify_node(self, mesh_id: str, node_id: str, **fields: Unpack[NodeFields]) -> int:
        """Changes the given fields of a node."""
        return await self._write("ModifyNode", mesh_id=mesh_id, node_id=node_id, fields=fields)

    @write_operation
    async def leave_mesh(self, mesh_id: str, node_id: str) -> int:
        """Removes a node with its routes."""
        return await self._write("LeaveMesh", mesh_id=mesh_id, node_id=node_id)

    @write_operation
    async def evict_node(self, mesh_id: str, node_id: str, *, reason: str) -> int:
        """Forcibly removes a node with its routes."""
        note = {**(self._note or {}), "reason": reason}
        return await self._write("EvictNode", mesh_id=mesh_id, node_id=node_id, note=note)

    @write_operation
    async def add_route(self, mesh_id: str, source: str, target: str, **fields: Unpack[RouteFields]) -> str:
        """Adds a route between the nodes with these ids."""
        return str((await self._change("AddRoute", **_route(mesh_id, source, target), fields=fields))["id"])

    @write_operation
    async def modify_route(self, mesh_id: str, source: str, target: str, **fields: Unpack[RouteFields]) -> int:
        """Changes the given fields of a route."""
        return await self._write("ModifyRoute", **_route(mesh_id, source, target), fields=fields)

    @write_operation
    async def delete_route(self, mesh_id: str, source: str, target: str) -> int:
        """Deletes a route."""
        return await self._write("DeleteRoute", **_route(mesh_id, source, target))

    @write_operation
    async def add_region(self, **fields: Unpack[RegionFields]) -> str:
        """Adds a region."""
        return str((await self._change("AddRegion", fields=fields))["id"])

    @write_operation
    async def modify_region(self, region_id: str, **fields: Unpack[RegionFields]) -> int:
        """Changes the given fields of a region."""
        return await self._write("ModifyRegion", region_id=region_id, fields=fields)

    @write_operation
    async def delete_region(self, region_id: str) -> int:
        """Deletes a region. Its nodes are kept."""
        return await self._write("DeleteRegion", region_id=region_id)

    @write_operation
    async def apply(
        self,
        spec: Mapping[str, Any],
        *,
        dry_run: bool = False,
        confirm_within: Seconds | None = None,
        keep_nodes: bool = False,
        keep_routes: bool = False,
    ) -> Fields:
        """Makes a mesh match a specification, and returns `revision` and `edits`.

        `spec` is what a file of `meshstore mesh apply` holds, or a `TopologySpec`, whose mesh has a `mesh_name`.
        Nodes and routes that their lists omit are removed. Without such a list, the existing ones stay.

        With `confirm_within` the change is rolled back unless you `confirm` it in time.
        """
        if not isinstance(spec, Mapping):
            raise wrong_type("spec", "a dict", spec)
        keep = {
            "keep_nodes": spec.get("nodes") is None or keep_nodes,
            "keep_routes": spec.get("routes") is None or keep_routes,
        }
        confirm_within_ms = positive_milliseconds("confirm_within", confirm_within)
        mesh = spec.get("mesh")
        if not (isinstance(mesh, Mapping) and "mesh_name" in mesh):
            spec = _native.topology_spec(_json.dumps("spec", spec))
        return await self._change("Apply", spec=spec, dry_run=dry_run, confirm_within_ms=confirm_within_ms, **keep)

    @write_operation
    async def confirm(self, revision: int, *, despite_failures: bool = False) -> int:
        """Confirms the change with this revision, so that it is not rolled back.

        Raises `Refused` if a node has reported that it could not apply the change, unless `despite_failures` is set.
        """
        revision = non_negative("revision", revision)
        return await self._write("Confirm", revision=revision, despite_failures=despite_failures)

    @write_operation
    async def reject(self, revision: int) -> Fields:
        """Rolls back the unconfirmed change with this revision, and returns `revision` and `edits`."""
        return await self._change("Reject", revision=non_negative("revision", revision))

    @write_operation
    async def rollback(self, revision: int, *, mesh: str | None = None, dry_run: bool = False) -> Fields:
        """Restores a mesh as it was at a revision, except for its join key, and returns `revision` and `edits`.

        Without the name of a `mesh`, it raises `Refused` if several have changed since.
        """
        revision = non_negative("revision", revision)
        if mesh is None:
            return await self._change("Rollback", revision=revision, dry_run=dry_run)
        return await self._change("RollbackMesh", revision=revision, mesh=mesh, dry_run=dry_run)

    @operation
    async def mesh(self, mesh_id: str = "", *, name: str = "") -> Fields | None:
        """A mesh, by its id or its name."""
        response = await self._link.call_if_found("Topology/ShowMesh", {"mesh_id": mesh_id, "mesh_name": name})
        return None if response is None else response["mesh"]

    @operation
    async def node(self, node_id: str = "", *, name: str = "") -> Fields | None:
        """A node, by its id or its name. If several meshes have a node of that name, write `MESH/NAME`."""
        response = await self._link.call_if_found("Topology/ShowNode", {"node_id": node_id, "node_name": name})
        return None if response is None else response["node"]

    @operation
    async def show(self, mesh_id: str) -> Fields:
        """`mesh`, `nodes`, `routes` and `regions` of a mesh, as of one revision."""
        return await self._link.call("Topology/ShowTopology", {"mesh_id": mesh_id})

    @operation
    async def routes_of(self, node_id: str) -> list[Fields]:
        """The routes that a node can use."""
        return list((await self._link.call("Topology/GetRoutesForNode", {"node_id": node_id}))["routes"])

    def meshes(self) -> Pages[M, Fields]:
        """All meshes, in creation order."""
        return Pages(self._link, "Topology/ListMeshes", {}, items="meshes", read=dict)

    def nodes(self, mesh_id: str) -> Pages[M, Fields]:
        """The nodes of a mesh, ordered by name."""
        return Pages(self._link, "Topology/ListNodes", {"mesh_id": mesh_id}, items="nodes", read=dict)

    def regions(self) -> Pages[M, Fields]:
        """All regions, in creation order."""
        return Pages(self._link, "Topology/ListRegions", {}, items="regions", read=dict)

    def history(self, *, after: int = 0) -> Pages[M, Fields]:
        """The changes after a revision, oldest first."""
        return Pages(self._link, "Topology/History", {"since_revision": after}, items="entries", read=dict)

    @operation
    async def diff(self, earlier: int, later: int | None = None) -> list[Fields]:
        """Each item that differs between two revisions, with `before` and `after`. `later` defaults to the current revision."""
        response = await self._link.call("Topology/Diff", {"from_revision": earlier, "to_revision": later})
        return list(response["edits"])

    @write_operation
    async def report_applied(self, node_id: str, revision: int) -> int:
        """Records which revision a node has applied."""
        return await self._link.write("Topology/ReportApplied", {"node_id": node_id, "revision": revision})

    @operation
    async def applied(self, mesh_id: str, *, node_ids: Iterable[str] = ()) -> Fields:
        """Which revision the `nodes` have applied, and whether they have `converged` on the last change."""
        nodes = {"mesh_id": mesh_id, "node_ids": as_list("node_ids", node_ids)}
        return await self._link.call("Topology/ShowApplied", {"nodes": nodes})

    @operation
    async def presence(self, node: str) -> Fields:
        """The `presence` of the node with this address (None unless an engine runs it), and its reported `links`."""
        return await self._link.call("Presence/Show", {"node": text("node", node)})

    @operation
    async def paths(
        self,
        source: str,
        *,
        to: Iterable[str] | None = None,
        metric: Metric = "cost",
        without_nodes: Iterable[str] = (),
        without_routes: Iterable[tuple[str, str]] = (),
        assume_up: bool = False,
    ) -> FoundPaths:
        """Queries the store for the shortest paths from a node `to` others, or to all others. Nodes are given by their names.

        Paths are computed as if `without_nodes` and `without_routes` had failed. `assume_up` ignores presence and link reports.
        """
        destinations = None if to is None else as_list("to", to)
        request = {
            "from": text("source", source),
            # In a request an empty list would stand for all nodes.
            "to": [source] if destinations == [] else destinations,
            "metric": checked_metric(metric).upper(),
            "without_nodes": as_list("without_nodes", without_nodes),
            "without_routes": [_node_pair(route) for route in as_list("without_routes", without_routes)],
            "assume_up": assume_up,
        }
        response = await self._link.call("Presence/Paths", request)
        if destinations == []:
            return FoundPaths(response["header"]["revision"], {}, [])
        paths = {path["to"]: path_of(path) for path in response["paths"]}
        return FoundPaths(response["header"]["revision"], paths, response["unreachable"])

    def watch(self, *, after: int | None = None) -> Watch[M, Fields]:
        """Watches history entries from now on or `after` a revision."""
        return Watch(self._link, {"topology": {}}, dict, after=after, current=False)

    async def _change(self, method: str, **request: object) -> Fields:
        return await self._link.call(f"Topology/{method}", {"note": self._note, **request})

    async def _write(self, method: str, **request: object) -> int:
        return int((await self._change(method, **request))["revision"])


def _node_pair(route: tuple[str, str]) -> dict[str, str]:
    if not isinstance(route, (tuple, list)) or len(route) != 2:
        raise invalid("without_routes", 'must be a list of pairs of names, like [("a", "b")]')
    return {"a": route[0], "b": route[1]}


def _route(mesh_id: str, source: str, target: str) -> dict[str, str]:
    return {"mesh_id": mesh_id, "source_node_id": source, "target_node_id": target}
