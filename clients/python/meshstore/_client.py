"""The client, its transactions, and the data API that they share."""

from __future__ import annotations

import dataclasses
import inspect
from collections.abc import Awaitable, Coroutine, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Callable, TypeVar, overload

from . import _json, _mesh, _models
from ._arguments import Seconds, positive_milliseconds, text
from ._documents import Collection
from ._engine_runner import EngineOptions, EngineRunner
from ._link import Fields, Handle, Link
from ._locks import Lease, LeaseRequest, Lock
from ._mail import Mail, Outgoing, Publication, Routed, Sent, mail_fields, sent_of
from ._mailbox import Mailbox, Mailboxes
from ._mesh import ListedRecords, Messages, Records
from ._modes import Asyncio, Blocking, M, Scope, operation
from ._repositories import Registry
from ._results import Pages
from ._sender import MailOptions
from ._topology import Topology
from ._transactions import Attempt, Isolation, transact
from ._values import Namespace
from ._writes import write_operation
from .errors import Error, invalid, wrong_type

if TYPE_CHECKING:
    from typing_extensions import Unpack

T = TypeVar("T")
Tx = TypeVar("Tx", bound="BaseTransaction[Any]")

_MAX_DEADLINE_MS = 300_000
_CLOSE_TIMEOUT_MS = 2_000


class Data(Handle[M]):
    """The data API that is available both inside and outside a transaction."""

    @overload
    def collection(self, name: str, /) -> Collection[M, dict[str, Any]]: ...
    @overload
    def collection(self, model: type[T], /, name: str | None = None) -> Collection[M, T]: ...
    def collection(self, model: str | type[T], /, name: str | None = None) -> Collection[M, Any]:
        """A collection of dicts, given a name, or of a dataclass or pydantic model, named by `name` or its `__collection__`."""
        if isinstance(model, str) and name is None:
            return Collection(self._link, model, None)
        if isinstance(model, str) or not _models.is_model(model):
            raise wrong_type("collection", "a name alone, a dataclass, or a model of pydantic 2", model)
        name = getattr(model, "__collection__", None) if name is None else name
        if name is None:
            raise invalid("name", f"is required, since {model.__name__} has no __collection__")
        if dataclasses.is_dataclass(model):
            _models.shape_of(model)  # Fails early if the annotations cannot be resolved.
        return Collection(self._link, name, model)

    def namespace(self, name: str = "default") -> Namespace[M]:
        """The key-value store of a namespace."""
        return Namespace(self._link, name)

    @property
    def state(self) -> ListedRecords[M, bytes, bytes | str]:
        """Shared state: bytes by key. A str is stored in UTF-8."""
        return ListedRecords(self._link, _mesh.STATE)

    @property
    def node_states(self) -> ListedRecords[M, Any, object]:
        """The runtime state of mesh nodes: JSON by node id."""
        return ListedRecords(self._link, _mesh.NODE_STATES)

    @property
    def routes(self) -> ListedRecords[M, Any, object]:
        """The routing table: JSON by destination."""
        return ListedRecords(self._link, _mesh.ROUTES)

    @property
    def config(self) -> Records[M, Any, object]:
        """Runtime configuration: JSON by key."""
        return Records(self._link, _mesh.CONFIG)

    @property
    def messages(self) -> Messages[M]:
        """Messages between mesh nodes."""
        return Messages(self._link)

    @property
    def topology(self) -> Topology[M]:
        """Meshes with their nodes, routes and regions."""
        return Topology(self._link)

    @write_operation
    async def call(self, method: str, request: Fields | None = None) -> Fields:
        """Calls any unary RPC, such as `Policy/PutQuota`, with retries. Writes are executed exactly once."""
        return await self._link.call(method, {} if request is None else request)


class BaseTransaction(Data[M]):
    """What the transactions of a client and of a delivery share. They differ in who sends their mail."""

    revision: int | None = None
    """The revision that contains the writes, once they are committed."""
    _has_ended = False

    async def _commit(self, attempt: Attempt[M]) -> None:
        self.revision = await attempt.commit()


class Transaction(BaseTransaction[M]):
    """Reads and writes that take effect atomically. Other clients do not see the writes before the commit.

    A `put` without a condition returns 0 at once, and travels with the next other call or the commit, which raises its error.
    """

    @write_operation
    async def send(self, sender: str, receiver: str, content: bytes | str, **options: Unpack[MailOptions]) -> Sent:
        """Sends a message with the commit; see `Mailbox.send`."""
        return await self._send(sender, Outgoing(receiver, content, **options))

    @write_operation
    async def route(self, sender: str, destination: str, content: bytes | str, **options: Unpack[MailOptions]) -> Sent:
        """Sends a message from a node of a mesh with the commit; see `Mailbox.route`."""
        return await self._send(sender, Routed(destination, content, **options))

    @write_operation
    async def publish(self, sender: str, subject: str, content: bytes | str, **options: Unpack[MailOptions]) -> Sent:
        """Publishes a message with the commit; see `Mailbox.publish`."""
        return await self._send(sender, Publication(subject, content, **options))

    async def _send(self, sender: str, mail: Mail) -> Sent:
        response = await self._link.call("Mailbox/Commit", {"mail": [mail_fields(text("sender", sender), mail)]})
        return sent_of(response["receipts"], response["revision"])[0]


class TransactionRequest(Scope[M, Tx]):
    """A context manager that begins a transaction, and commits it unless the block raises or one of its writes fails."""

    def __init__(self, link: Link[M], attempt: Attempt[M], view: Callable[[Link[M]], Tx]) -> None:
        """`view` builds the object that the block gets."""
        self._mode = link.mode
        self._attempt = attempt
        self._view = view
        self._used = False

    async def _enter(self) -> Tx:
        if self._used:
            raise invalid("transaction", "has been used; call transaction() again for each `with`")
        self._used = True
        self._transaction = self._view(self._attempt.begin())
        return self._transaction

    async def _exit(self, *, failed: bool) -> None:
        try:
            if not failed:
                await self._transaction._commit(self._attempt)
        finally:
            self._transaction._has_ended = True
            if self._transaction.revision is None:
                await self._attempt.roll_back()


class Store(Data[M]):
    """The whole API of a cluster: data, transactions, locks, leases, mailboxes, engines and the registry."""

    def lock(
        self, name: str, *, ttl: Seconds = 10, timeout: Seconds | None = None, value: bytes | str = b""
    ) -> Lock[M]:
        """A lock for use in a `with` statement, which waits up to `timeout` to acquire it.

        If its holder dies, it is released after `ttl`. Other clients can read `value` with `Lock.holder`, for leader election.
        """
        return Lock(self._link, name, ttl=ttl, timeout=timeout, value=value)

    def lease(self, ttl: Seconds) -> LeaseRequest[M]:
        """A lease for use in a `with` statement. If this process dies, it expires after `ttl` and its keys are deleted."""
        return LeaseRequest(self._link, ttl)

    def mailbox(
        self, name: str, *, claim_time: Seconds | None = None, lease: Lease[M] | int | None = None
    ) -> Mailbox[M]:
        """The messages to one receiver, as a work queue. It does not need to be created first.

        Claims last for `claim_time`, which defaults to the mailbox's setting. With `lease`, they also end when the lease ends.
        """
        return Mailbox(self._link, name, claim_time=claim_time, lease=lease)

    @property
    def mailboxes(self) -> Mailboxes[M]:
        """Lists mailboxes, and manages the common settings that they inherit."""
        return Mailboxes(self._link)

    def engine(
        self,
        mesh: str,
        node: str,
        *,
        ttl: Seconds = 10,
        state: object = None,
        claim_time: Seconds | None = None,
        **options: Unpack[EngineOptions],
    ) -> EngineRunner[M]:
        """The engine of the named mesh and node. Call `run`, to which `options` apply, or use `with` for a single presence.

        If this process dies, its presence expires after `ttl`. `state` is stored as the node state while the engine is present.
        `claim_time` has the same meaning as in `mailbox`.
        """
        return EngineRunner(self._link, mesh, node, ttl=ttl, state=state, claim_time=claim_time, options=options)

    def transaction(
        self, *, isolation: Isolation = "serializable", timeout: Seconds = 30, despite_failures: bool = False
    ) -> TransactionRequest[M, Transaction[M]]:
        """A transaction for use in a `with` statement. Raises `TransactionAborted` on a conflict or after `timeout`.

        If the block continues after a write has failed, nothing is committed and `with` raises `Refused`, unless
        `despite_failures` is set. `AlreadyExists`, `ConditionFailed` and `NotFound` do not count as failures.
        """
        attempt = Attempt(self._link, timeout, isolation=isolation, despite_failures=despite_failures)
        return TransactionRequest(self._link, attempt, Transaction)

    # `operation` cannot express that the type of `body` depends on the mode, so these overloads declare it.
    @overload
    def transact(self: Store[Blocking], body: Callable[[Transaction[Blocking]], T], *, timeout: Seconds = 30) -> T: ...
    @overload
    def transact(
        self: Store[Asyncio], body: Callable[[Transaction[Asyncio]], Awaitable[T]], *, timeout: Seconds = 30
    ) -> Coroutine[Any, Any, T]: ...
    @operation  # type: ignore[misc, operator]
    async def transact(self, body: Callable[[Any], object], *, timeout: Seconds = 30) -> Any:
        """Runs `body` in a serializable transaction, and retries it after each abort until `timeout`. Returns its result."""

        async def run(attempt: Attempt[M]) -> object:
            transaction = Transaction(attempt.begin())
            result = body(transaction)
            if inspect.isawaitable(result) != isinstance(self._mode, Asyncio):
                raise invalid("body", "must be an async function with meshstore.aio, and an ordinary one without")
            if inspect.isawaitable(result):
                result = await result
            await transaction._commit(attempt)
            return result

        return await transact(self._link, run, timeout)

    @property
    def registry(self) -> Registry[M]:
        """The registry of data contracts, with their validation results, runs, issues, comments and approvals."""
        return Registry(self._link)

    def collections(self) -> Pages[M, Fields]:
        """The collections that you may read, with their indexes and sizes."""
        request = {"service": self._link.service}
        return Pages(self._link, "Broker/ListCollections", request, items="collections", read=dict)

    def namespaces(self) -> Pages[M, str]:
        """The names of the namespaces."""
        return Pages(self._link, "Storage/ListNamespaces", {}, items="namespaces", read=lambda item: item["name"])

    @operation
    async def apply_manifest(
        self, manifest: str | Mapping[str, Any], *, dry_run: bool = False, allow_removal: bool = False
    ) -> Fields:
        """Declares the collections of a manifest, in YAML or as a dict, and submits its access requests.

        The result has an item in `collections` for each collection and in `requests` for each access request. A failed item has
        an `error`. A collection fails if it would lose an index or a rule that the manifest omits, unless `allow_removal` is set.
        """
        manifest = manifest if isinstance(manifest, str) else _json.dumps_object("manifest", manifest)
        request = {
            "service": self._link.service,
            "manifest": manifest,
            "dry_run": dry_run,
            "allow_removal": allow_removal,
        }
        return await self._link.call("Broker/ApplyManifest", request)

    @operation
    async def status(self) -> Fields:
        """The status of the leader, or of another node while there is none."""
        return await self._link.call("Cluster/Status", {})

    @operation
    async def whoami(self) -> Fields:
        """Your identity (`principal`), its origin (`method`, `issuer`, `subject`, `rule`) and your permissions (`held`)."""
        return await self._link.call("Policy/WhoAmI", {})

    def with_deadline(self, deadline: Seconds) -> Store[M]:
        """Returns a handle on this connection with a different per-call deadline, including retries."""
        ms = positive_milliseconds("deadline", deadline)
        if not 0 < ms <= _MAX_DEADLINE_MS:
            raise invalid("deadline", "must be from 1 ms to 5 minutes")
        return Store(dataclasses.replace(self._link, deadline_ms=ms))

    def as_service(self, service: str) -> Store[M]:
        """Returns a handle on this connection that uses collections on behalf of another service."""
        return Store(dataclasses.replace(self._link, service=text("service", service)))


class Client(Store[M], Scope[M, "Client[M]"]):
    """A connection to a cluster. Threads, greenlets, tasks and event loops can share it. It survives `fork` and pickling."""

    @operation
    async def close(self) -> None:
        """Ends the runners, watches, consumers, locks, leases, engines and the session of this process."""
        await self._exit(failed=False)

    async def _enter(self) -> Client[M]:
        return self

    async def _exit(self, *, failed: bool) -> None:
        resources = self._link.resources
        try:
            # Close the runners first, since their handlers may still need the client.
            await self._mode.finish(*[runner.close() for runner in list(resources.runners)])
        finally:
            self._link.connector.closed = True
        # Errors are ignored: claims, leases and the session expire automatically.
        with suppress(Error):
            # Close the consumers before the engines leave, since their acknowledgements would be refused afterwards.
            await self._mode.finish(*[consumer.close() for consumer in list(resources.consumers)])
        with suppress(Error):
            for watch in list(resources.watches):
                watch.close()
            # Stop renewing all leases first, in case the cluster does not respond.
            releases = [guard.release() for guard in list(resources.guards)]
            resources.guards.clear()
            await self._mode.finish(*releases)
            if connection := self._link.connector.own_connection():
                await self._mode.finish(connection.with_deadline(_CLOSE_TIMEOUT_MS).close_session())

    def __repr__(self) -> str:
        service = f" of {self._link.service!r}" if self._link.service else ""
        return f"<meshstore client{service}, {'closed' if self._link.closed else 'open'}>"
