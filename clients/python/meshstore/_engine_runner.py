"""A running engine: a node that stays present through outages, with its links, services and paths."""

from __future__ import annotations

import logging
import os
import threading
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Callable, Generic

from . import _json, _native
from ._arguments import Seconds, as_list, flag, non_empty, non_negative, positive_milliseconds, text
from ._engine import Engine, LinkReport, link_fields
from ._link import Link
from ._locks import LeaseScope
from ._mail import Outgoing, Publication, Sent, mail_fields
from ._mailbox import Delivery, Mailbox
from ._modes import M, operation
from ._outbox import OutboxStatus, RefusedMail, outbox_status_of, refused_mail_of
from ._paths import Metric, Paths, SharedGraph
from ._run import Runner, RunOptions, notify, run_settings
from ._sender import Sender
from .errors import Closed, invalid, wrong_type

if TYPE_CHECKING:
    from ._client import Store

_log = logging.getLogger("meshstore")

_MAX_BYTES = 2**63
_creation_locks: dict[int, threading.Lock] = {}


class EngineOptions(RunOptions, total=False):
    """The options of an engine runner."""

    cache: str | os.PathLike[str] | None
    """A file that caches the graph and the services. After a restart, reads are served from it until the store responds."""
    outbox: str | os.PathLike[str] | None
    """A directory for an outbox. `send`, `route` and `publish` then return once the message is synced there.

    The store gets each message exactly once and in order, whenever it can be reached.
    """
    outbox_limit: int
    """The outbox refuses a message with which those that wait would exceed this many bytes. Default: 256 MiB."""
    on_refused: Callable[[RefusedMail], object]
    """Called for each message of the outbox that is refused for good, has expired, or is damaged. Default: log an error.

    The message is deleted afterwards, so a crash may repeat the call.
    """
    on_restored: Callable[[], object]
    """Called when the store was restored from a backup or recovered, so recent writes may be lost. Default: log a warning."""
    assume_links: bool
    """Whether the links to all neighbours count as up until the engine reports otherwise. Default: True."""
    handle_transit: bool
    """Whether the handler also gets the mail for other nodes.

    Messages that the handler does not settle are then forwarded. Default: False.
    """


@dataclass(frozen=True)
class EngineSettings:
    """What the native module needs to run an engine."""

    mesh: str
    node: str
    ttl_ms: int
    state_json: str | None
    claim_ms: int
    cache: str | None
    outbox: str | None
    outbox_limit: int | None
    assume_links: bool
    handle_transit: bool


@dataclass(frozen=True)
class Instance:
    """An instance of a service."""

    node: str
    host: str
    """The IP address of its node."""
    port: int
    """0 if it has none."""
    tags: list[str]
    cost: int
    """The cost of the path to it; 0 on the engine's own node."""


@dataclass(frozen=True)
class Resolved:
    """The instances of a service."""

    instances: list[Instance]
    """Ordered by cost, then by node name, then by port."""
    age: float
    """How many seconds ago the store last confirmed the instances: up to about 5 while the engine is connected."""


@dataclass(frozen=True)
class Presence(Generic[M]):
    """One presence of a running engine. Once it has ended, writes through `client` and `mailbox` raise `LockLost`."""

    address: str
    lease: int
    """The lease id. Records written with it as `lease=` are deleted when this presence ends."""
    token: int
    """The fencing token."""
    client: Store[M]
    mailbox: Mailbox[M]


class EngineRunner(Runner[M], Sender[M], LeaseScope[M, Engine[M]]):
    """A node of a mesh that is present while it runs. It forwards the mail for other nodes, and rejoins after any outage.

    Links, services, state and subscriptions can be declared at any time. These methods never block and are not awaited: the
    runner writes the declarations in the background, and again whenever it rejoins. `ready` waits until they are written.

    Instead of calling `run`, use `with` or `join` for a single presence, and write your own loop over that `Engine`.
    """

    def __init__(
        self,
        link: Link[M],
        mesh: str,
        node: str,
        *,
        ttl: Seconds,
        state: object,
        claim_time: Seconds | None,
        options: EngineOptions,
    ) -> None:
        super().__init__(link, options)
        # As for a plain engine, the node may be given by its address.
        self.name = text("node", node).removeprefix(text("mesh", mesh) + "/")
        """The name of the node in its mesh."""
        self._claim_time = claim_time
        self._engine_options = options
        if "outbox" not in options:
            for option in options.keys() & {"outbox_limit", "on_refused"}:
                raise invalid(option, "has no effect without outbox=")
        limit = options.get("outbox_limit")
        self._settings = EngineSettings(
            mesh=mesh,
            node=node,
            ttl_ms=positive_milliseconds("ttl", ttl),
            state_json=None if state is None else _json.dumps("state", state),
            # Checked now, so that a mistake does not replace a running engine first.
            claim_ms=positive_milliseconds("claim_time", claim_time),
            cache=_path("cache", options.get("cache")),
            outbox=_path("outbox", options.get("outbox")),
            outbox_limit=None if limit is None else min(non_negative("outbox_limit", limit), _MAX_BYTES),
            assume_links=flag("assume_links", options.get("assume_links", True)),
            handle_transit=flag("handle_transit", options.get("handle_transit", False)),
        )
        self._run_settings = run_settings(options, EngineOptions)

    @operation
    async def join(self) -> Engine[M]:
        """Makes the node present, until the engine leaves or the client is closed. Replaces any process joined as this node."""
        for name in self._options:
            raise invalid(name, "is an option of `run`, and has no effect with `join` or `with`")
        if self._is_runner:
            raise invalid("engine", "has been used as a runner, so call `run`; or call client.engine() again to join")
        settings = self._settings
        joining = self._link.connection.join(settings.mesh, self.name, settings.ttl_ms, settings.state_json)
        guard = await self._mode.acquire(joining, undo=_native.LeaseGuard.release)
        if self._link.closed:
            await self._mode.finish(guard.release())
            raise Closed(f"the client was closed while the engine {self.name} joined")
        return Engine(self._link, guard, settings.mesh, self.name, self._claim_time)

    def advertise(self, name: str, *, port: int = 0, tags: Iterable[str] = (), ready: bool = True) -> None:
        """Advertises an instance of a service, in place of all of this node's instances with that name.

        Unless it is `ready`, it is listed but never resolved.
        """
        self._native_runner.advertise(_service_fields(name, port, tags, ready=ready))

    def add_instance(self, name: str, *, port: int = 0, tags: Iterable[str] = (), ready: bool = True) -> None:
        """Advertises a further instance of a service, or replaces the one with this name and port."""
        self._native_runner.add_instance(_service_fields(name, port, tags, ready=ready))

    def withdraw(self, name: str) -> None:
        """Stops advertising all instances of a service."""
        self._native_runner.withdraw(text("name", name))

    def report_link(self, peer: str, *, up: bool = True, latency: Seconds | None = None, loss: float = 0) -> None:
        """Reports the state of the link to a peer. A report about a node that is not in the mesh has no effect."""
        self._native_runner.report_link(link_fields(text("peer", peer), LinkReport(up, latency, loss)))

    def set_state(self, state: object) -> None:
        """Replaces the node state, which exists while the engine is present."""
        self._native_runner.set_state(_json.dumps("state", state))

    def subscribe(self, subject: str) -> None:
        """Subscribes to a subject until the node's next engine starts without that. So declare it before `run`.

        If the store refuses the subscription, a run fails to start, and a running engine is degraded until you `unsubscribe`.
        """
        self._native_runner.subscribe(text("subject", subject))

    def unsubscribe(self, subject: str) -> None:
        """Ends a subscription that `subscribe` has made."""
        self._native_runner.unsubscribe(text("subject", subject))

    @operation
    async def presence(self) -> Presence[M]:
        """The current presence. Waits while the engine is joining.

        A presence ends when the engine is disconnected for too long, so call this method again for each use.
        """
        from ._client import Store  # noqa: PLC0415 (a store has engines, and an engine has a store)

        fields = await self._mode.wait(self._native_runner.presence())
        mailbox = self._mailbox(fields.pop("connection"), fields["address"], lease=fields["lease"])
        return Presence(client=Store(mailbox._link), mailbox=mailbox, **fields)

    @operation
    async def paths(self, metric: Metric = "cost", *, timeout: Seconds = 10) -> Paths[M]:
        """The paths from this node, which are served locally. Without a cache file, the first call waits for the graph."""
        return await self._state.graph.paths(self._state.link, metric, timeout)

    @operation
    async def resolve(self, service: str) -> Resolved:
        """The ready instances of a service, without those on drained or unreachable nodes. Served locally, like `paths`.

        Degraded instances are returned only if there are no others. `TAG.NAME` selects the instances with that tag.
        """
        resolved = await self._mode.wait(self._native_runner.resolve(text("service", service)))
        return Resolved([Instance(**fields) for fields in resolved["instances"]], resolved["age"])

    @property
    def graph_age(self) -> float | None:
        """How many seconds ago the store last confirmed the paths and services; None before there are any."""
        return self._native_runner.graph_age()

    @property
    def outbox_status(self) -> OutboxStatus | None:
        """How many messages wait in the outbox, and since when; None if the engine has none."""
        fields = self._native_runner.outbox_status()
        return None if fields is None else outbox_status_of(fields)

    def __repr__(self) -> str:
        return f"<EngineRunner {self.name!r}>"

    @property
    def _is_runner(self) -> bool:
        return "_run_state" in vars(self)

    @property
    def _state(self) -> _RunState:
        """The runner's state, created on first use. Until then, this object can be pickled or passed to a forked child."""
        if not self._is_runner:
            self._create_state()
        state: _RunState = vars(self)["_run_state"]
        return state

    def _create_state(self) -> None:
        # Only one of several racing threads can open the outbox. Each process has a lock, since a fork may copy one held.
        with _creation_locks.setdefault(os.getpid(), threading.Lock()):
            if not self._is_runner:
                native = self._link.connection.engine_runner(self._settings, self._run_settings)
                self._link.resources.runners.add(native)
                graph = SharedGraph(self.name, native.follow_graph)
                vars(self)["_run_state"] = _RunState(self._link.pin(), native, graph)

    @property
    def _native_runner(self) -> _native.Runner:
        return self._state.native

    async def _enter(self) -> Engine[M]:
        self._require_unused("engine")
        return self._hold(await EngineRunner.join.coroutine(self))

    def _on_event(self, kind: str, content: Any) -> None:
        if kind == "refused":
            notify(self._hand_back, refused_mail_of(content))
        elif kind == "restored":
            notify(lambda _: self._engine_options.get("on_restored", _log_restore)(), None)

    def _hand_back(self, refused: RefusedMail) -> None:
        try:
            self._engine_options.get("on_refused", _log_refusal)(refused)
        except BaseException:
            # The message is deleted all the same.
            _log_refusal(refused)
            raise

    def _end(self) -> None:
        self._state.graph.close()

    def _delivery(self, job: _native.Job) -> Delivery[M]:
        fields = job.delivery()
        lease = job.lease()
        mailbox = self._state.mailboxes.get(lease)
        if mailbox is None:
            mailbox = self._mailbox(job.connection(), fields["receiver"], lease=None)
            self._state.mailboxes = {lease: mailbox}
        return mailbox._delivery(fields)

    def _mailbox(self, fenced: _native.Connection, address: str, *, lease: int | None) -> Mailbox[M]:
        link = self._link.pin(fenced)
        return Mailbox(link, address, claim_time=self._claim_time, lease=lease, mesh=self._settings.mesh)

    async def _outbound(self) -> Mailbox[M]:
        return (await EngineRunner.presence.coroutine(self)).mailbox

    async def _send_one(self, mail: Outgoing | Publication) -> Sent:
        if self._settings.outbox is None:
            return await super()._send_one(mail)
        message_id = await self._mode.wait(self._native_runner.send_through_outbox(mail_fields(self.name, mail)))
        return Sent(message_id, duplicate=False, revision=0)


@dataclass
class _RunState:
    link: Link[Any]
    """Pinned, so that pickling it fails."""
    native: _native.Runner
    graph: SharedGraph
    mailboxes: dict[int, Mailbox[Any]] = field(default_factory=dict)
    """The mailbox of the latest presence that had a message, by its lease."""


def _service_fields(name: str, port: int, tags: Iterable[str], *, ready: bool) -> dict[str, object]:
    return {"name": text("name", name), "port": port, "tags": as_list("tags", tags), "ready": flag("ready", ready)}


def _path(name: str, path: str | os.PathLike[str] | None) -> str | None:
    if path is None:
        return None
    if not isinstance(path, (str, os.PathLike)):
        raise wrong_type(name, "a path", path)
    # The program may change its working directory.
    return os.path.abspath(non_empty(name, os.fspath(path)))


def _log_refusal(refused: RefusedMail) -> None:
    _log.error("the outbox has dropped the message %r: %s", refused.id, refused.reason)


def _log_restore() -> None:
    _log.warning("the store was restored from a backup, so recent writes may be lost")
