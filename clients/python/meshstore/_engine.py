"""A mesh engine: the presence of a node, its link reports and paths, and the mailbox with its address.

The native module keeps the presence alive. The mailbox writes with the presence's fencing token, and claims messages under its
lease. A process that was replaced can therefore neither send nor acknowledge, and the messages claimed by a dead process go to
its successor.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

from . import _json, _native
from ._arguments import Seconds, flag, microseconds, non_negative, text, timeout_ms
from ._link import Fields, Link
from ._locks import FencedLease
from ._mailbox import Delivery, Mailbox
from ._modes import M, Stream, operation
from ._paths import Metric, Paths, SharedGraph
from ._sender import Sender
from .errors import Closed, Error, LockLost, NotFound, Unavailable, wrong_type


@dataclass(frozen=True)
class LinkReport:
    """The state of a link to a peer, as observed by one node."""

    up: bool = True
    latency: Seconds | None = None
    """None if it was not measured."""
    loss: float = 0.0
    """The packet loss rate, from 0 to 1."""


@dataclass(frozen=True)
class ReportedLinks:
    """The outcome of reporting links."""

    revision: int
    unknown_peers: list[str]
    """The peers that are not in the mesh, for example because they were just evicted. Their reports were left out."""


class Engine(FencedLease[M], Sender[M], Stream[M, Delivery[M]]):
    """A node of a mesh that is present until it leaves. Iterating over it claims its messages, until the presence ends.

    It is also the lease of that presence: keys that are written with `lease=engine` are deleted when it ends.
    """

    def __init__(
        self, link: Link[M], guard: _native.LeaseGuard, mesh: str, name: str, claim_time: Seconds | None
    ) -> None:
        super().__init__(link, guard)
        self.name = name
        """The name of the node in its mesh."""
        self.address = guard.address()
        """The name of its mailbox, node state and grants: the node's name, or `MESH/NAME` if another mesh had it first."""
        fenced = self.client._link
        self.mailbox: Mailbox[M] = Mailbox(fenced, self.address, claim_time=claim_time, lease=self.id, mesh=mesh)
        """The mailbox, for batches, dead letters and settings. Receiver names are resolved within this mesh."""
        self._graph = SharedGraph(name, partial(self._link.native.follow_graph, name, self.address))

    @operation
    async def report_link(self, peer: str, *, up: bool = True, latency: Seconds | None = None, loss: float = 0) -> int:
        """Reports the state of the link to a peer, and returns the revision. A nearly unchanged report causes no write."""
        links = {text("peer", peer): LinkReport(up, latency, loss)}
        return (await Engine.report_links.coroutine(self, links)).revision

    @operation
    async def report_links(self, links: Mapping[str, LinkReport]) -> ReportedLinks:
        """Reports up to 1,000 links at one revision. Earlier reports about other peers are kept."""
        if not isinstance(links, Mapping):
            raise wrong_type("links", "a dict of LinkReport by peer", links)
        reports = [link_fields(peer, report) for peer, report in links.items()]
        request = {"node": self.address, "token": self.token, "links": reports}
        response = await self._link.call("Presence/ReportLinks", request)
        return ReportedLinks(response["revision"], response["unknown_peers"])

    @operation
    async def report_applied(self, revision: int) -> int:
        """Reports that the node has applied a revision of the topology."""
        return await self._report_revision(revision, None)

    @operation
    async def report_failure(self, revision: int, reason: str) -> int:
        """Reports that the node could not apply a revision.

        Until the node's next report, changes up to that revision are not confirmed.
        """
        return await self._report_revision(revision, text("reason", reason))

    @operation
    async def set_state(self, state: object) -> int:
        """Replaces the node state, which is deleted when the presence ends."""
        request = {"node_id": self.address, "state_json": _json.dumps("state", state), "lease": self.id}
        return await self.client._link.write("Mesh/SaveNodeState", request)

    @operation
    async def paths(self, metric: Metric = "cost", *, timeout: Seconds = 10) -> Paths[M]:
        """The paths from this node. The first call starts a watch, and waits for the whole graph; later calls share it."""
        return await self._graph.paths(self._link, metric, timeout)

    @operation
    async def subscribe(self, subject: str, *, max_pending: int | None = None) -> int:
        """Subscribes to a subject for as long as this engine is present. `mailbox.subscribe` subscribes durably."""
        return await Mailbox.subscribe.coroutine(self.mailbox, subject, lease=self.id, max_pending=max_pending)

    @operation
    async def receive(self, timeout: Seconds | None = None) -> Delivery[M] | None:
        """Claims the next message, and keeps waiting across leader changes.

        Returns None after `timeout`, or once the engine has left or its node was removed; `lost` tells which. Raises
        `Unavailable` if the presence has expired in an outage, and `LockLost` if another process has joined as this node.
        """
        wait_ms = timeout_ms(timeout)
        deadline = time.monotonic() + wait_ms / 1000
        has_timed_out = False
        while not self.lost:
            try:
                if deliveries := await self.mailbox._poll(1, wait_ms):
                    return deliveries[0]
            except (LockLost, NotFound):
                has_timed_out = self._guard.has_timed_out()
                # The store has ended the lease. Releasing it makes `lost` true now, not only at the next renewal.
                with suppress(Error):
                    await self._mode.finish(self._guard.release())
                break
            except Closed:
                if not self._link.closed:
                    raise
                return None
            except Unavailable:
                # Keep trying: if the outage lasts too long, the presence is lost and the loop ends.
                pass
            wait_ms = round((deadline - time.monotonic()) * 1000)
            if wait_ms <= 0 and not self.lost:
                return None
        has_left = self._guard not in self._link.resources.guards
        if not has_left and await self._is_replaced():
            raise LockLost(f"another process has joined as the node {self.name}, and has replaced this one; stop it")
        if has_timed_out or self._guard.has_timed_out():
            raise Unavailable(
                f"the presence of {self.name} could not be renewed within its time to live; join again, or use `run`, which "
                "does that itself"
            )
        return None

    @operation
    async def leave(self) -> None:
        """Ends the presence, deleting the node's state and link reports. A process that replaced this one is unaffected."""
        await self._release()

    def __repr__(self) -> str:
        return f"<Engine {self.name!r}>"

    async def _outbound(self) -> Mailbox[M]:
        return self.mailbox

    async def _release(self, *, quietly: bool = False) -> None:
        self._graph.close()
        await super()._release(quietly=quietly)

    async def _next(self) -> Delivery[M] | None:
        return await Engine.receive.coroutine(self)

    async def _is_replaced(self) -> bool:
        try:
            shown = await self._link.call("Presence/Show", {"node": self.address, "read": {"linearizable": True}})
        except (NotFound, Unavailable, Closed):
            return False
        return shown["presence"] is not None and shown["presence"]["token"] != self.token

    async def _report_revision(self, revision: int, failure: str | None) -> int:
        revision = non_negative("revision", revision)
        request = {"node": self.address, "token": self.token, "revision": revision, "failure": failure}
        return await self._link.write("Presence/ReportRevision", request)


def link_fields(peer: str, report: LinkReport) -> Fields:
    if not isinstance(report, LinkReport):
        raise wrong_type("links", "a dict of LinkReport by peer", report)
    latency_us = None if report.latency is None else microseconds("latency", report.latency)
    return {"peer": peer, "up": flag("up", report.up), "latency_us": latency_us, "loss": report.loss}
