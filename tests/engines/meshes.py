"""A mesh for one scenario: its topology, its engines, and what the store shows about them."""

from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

import meshstore
from meshstore.testing import Cluster

from processes import Engine
from waiting import until_equal


class Mesh:
    """A mesh whose nodes have the IP addresses 127.0.1.1, 127.0.1.2 and so on, in their order."""

    def __init__(self, cluster: Cluster, name: str, nodes: Iterable[str], routes: Mapping[str, int]) -> None:
        """`routes` has the cost of each route, such as `{"a-b": 1}`. Routes work in both directions."""
        self.name = name
        self.cluster = cluster
        self.db = cluster.connect(service="suite")
        self.engines: list[Engine] = []
        self.hosts = {node: f"127.0.1.{number}" for number, node in enumerate(nodes, start=1)}
        spec = {
            "mesh": {"mesh_name": name, "allow_join": "OPEN"},
            "nodes": [{"fields": {"node_name": node, "ip_address": host}} for node, host in self.hosts.items()],
            "routes": [_route(ends, cost) for ends, cost in routes.items()],
        }
        self.db.topology.apply(spec)
        self._addresses: dict[str, str] = {node: self.health(node)["address"] for node in self.hosts}

    def launch(self, program: Path, node: str, cache: Path | None = None, outbox: Path | None = None) -> Engine:
        """Starts an engine without waiting for it."""
        engine = Engine(program, [self.cluster.endpoint, self.name, node, *([str(cache)] if cache else [])], outbox)
        self.engines.append(engine)
        return engine

    def start(self, program: Path, node: str, cache: Path | None = None, outbox: Path | None = None) -> Engine:
        """Starts an engine, and waits until it is connected."""
        engine = self.launch(program, node, cache, outbox)
        engine.do("ready")
        return engine

    def start_all(self, program: Path, nodes: Iterable[str]) -> list[Engine]:
        """Starts engines concurrently, and waits until they are connected."""
        engines = [self.launch(program, node) for node in nodes]
        for engine in engines:
            engine.do("ready")
        return engines

    def close(self) -> None:
        """Kills its engines."""
        for engine in self.engines:
            engine.kill()
        self.db.close()

    def address(self, node: str) -> str:
        return self._addresses[node]

    def mailbox(self, node: str) -> meshstore.Mailbox:
        return self.db.mailbox(self.address(node))

    def send(self, node: str, *contents: str) -> None:
        """Puts messages into the mailbox of a node, in one transaction."""
        self.db.mailbox("suite").send_many(meshstore.Outgoing(self.address(node), content) for content in contents)

    def wait_until_empty(self, *nodes: str) -> None:
        """Waits until these nodes have no mail but dead letters, so that nothing can be delivered again."""
        until_equal(lambda: {node: self.mailbox(node).status().depth for node in nodes}, dict.fromkeys(nodes, 0))

    def health(self, node: str) -> Any:
        """The `NodeHealth` of a node."""
        nodes = self.db.call("Presence/ShowHealth", {"mesh_name": self.name})["nodes"]
        return next(health for health in nodes if health["node_name"] == node)

    def wait_for_state(self, node: str, state: str) -> None:
        """Waits until a node is `PRESENT`, or has `LEFT` or `FAILED`."""
        until_equal(lambda: self.health(node)["state"], state)

    def services(self, node: str) -> list[str]:
        return [service["name"] for service in self.health(node)["services"]]

    def links(self, node: str) -> dict[str, bool]:
        """Whether a node reports the link to each peer as up."""
        return {link["peer"]: link["up"] for link in self.db.topology.presence(self.address(node))["links"]}

    def token(self, node: str) -> int:
        """The fencing token of a node that is present. Each join has a higher one."""
        return int(self.db.topology.presence(self.address(node))["presence"]["token"])

    def applied(self, node: str) -> Any:
        """The `AppliedInfo` of a node."""
        return next(applied for applied in self.db.topology.applied(self.id())["nodes"] if applied["node_name"] == node)

    def behind(self) -> list[str]:
        """The nodes that have not applied the last change."""
        progress = self.db.topology.applied(self.id())
        return [node["node_name"] for node in progress["nodes"] if node["revision"] < progress["revision"]]

    def id(self) -> str:
        return str(self.db.call("Presence/ShowGraph", {"mesh_name": self.name})["mesh_id"])

    def drain(self, node: str) -> None:
        self._set_status(node, "STATUS_STOPPING")

    def undrain(self, node: str) -> None:
        self._set_status(node, "STATUS_ACTIVE")

    def evict(self, node: str) -> None:
        self.db.topology.evict_node(self.id(), self.health(node)["node_id"], reason="a scenario")

    def _set_status(self, node: str, status: str) -> None:
        self.db.topology.modify_node(self.id(), self.health(node)["node_id"], status=status)


def _route(ends: str, cost: int) -> dict[str, object]:
    source, target = ends.split("-")
    return {"source": source, "target": target, "fields": {"bidirectional": True, "cost": cost}}
