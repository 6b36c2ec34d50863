"""The asyncio client: the same API as `meshstore`, but calls are awaited.

    async with meshstore.aio.connect("meshstore://127.0.0.1:7401") as db:
        await db.state.put("greeting", "hello mesh")

Cancelling a task cancels its call. A write that was sent may still be applied. Locks, leases, transactions
and watches of `async with` are released even if the task is cancelled again while it leaves the block.
"""

from __future__ import annotations

from collections.abc import Generator, Mapping
from typing import TYPE_CHECKING, Any, TypeVar

from . import (
    _client,
    _connecting,
    _consumer,
    _delivery_transaction,
    _documents,
    _engine,
    _engine_runner,
    _locks,
    _mailbox,
    _native,
    _paths,
    _results,
    _run,
    _values,
    _watch,
)
from ._arguments import text
from ._bulk import BulkWriteResult, DeleteMany, DeleteOne, InsertOne, ReplaceOne, UpdateMany, UpdateOne, WriteRequest
from ._connector import Connector
from ._contract import Contract
from ._documents import Index, Updated
from ._engine import ReportedLinks
from ._engine_runner import Instance, Resolved
from ._link import Link
from ._link_report import LinkReport
from ._locks import Holder
from ._mail import Envelope, Outgoing, Publication, Relay, Reply, Sent, Service
from ._mailbox import Committed, DeadLetter, DiscardedMail, MailboxSettings, MailboxStatus, Subscription, Writes
from ._mesh import Message
from ._message_trace import MessageFate, MessageHop, MessageTrace
from ._modes import Asyncio, asyncio_class
from ._paths import FoundPaths, Path
from ._results import Entry
from ._run import RunStatus, StopReason, Undeliverable
from ._watch import Change
from .errors import (
    AlreadyExists,
    Cause,
    Closed,
    ConditionFailed,
    Conflict,
    DeadlineExceeded,
    DuplicateKey,
    Error,
    InvalidArgument,
    LockLost,
    Misfit,
    NotFound,
    OutcomeUnknown,
    PermissionDenied,
    QuotaExceeded,
    Refused,
    RevisionGone,
    TransactionAborted,
    Unauthenticated,
    Unavailable,
    UnsupportedType,
)

if TYPE_CHECKING:
    from typing_extensions import Unpack

__all__ = [
    "AlreadyExists",
    "BulkWriteResult",
    "Cause",
    "Change",
    "Client",
    "Closed",
    "Collection",
    "Committed",
    "ConditionFailed",
    "Conflict",
    "Consumer",
    "Contract",
    "DeadLetter",
    "DeadlineExceeded",
    "DeleteMany",
    "DeleteOne",
    "Delivery",
    "DeliveryTransaction",
    "DiscardedMail",
    "DuplicateKey",
    "Engine",
    "EngineRunner",
    "Entry",
    "Envelope",
    "Error",
    "FoundPaths",
    "HeldLock",
    "Holder",
    "Index",
    "InsertOne",
    "Instance",
    "InvalidArgument",
    "Lease",
    "LinkReport",
    "Lock",
    "LockLost",
    "Mailbox",
    "MailboxRunner",
    "MailboxSettings",
    "MailboxStatus",
    "Message",
    "MessageFate",
    "MessageHop",
    "MessageTrace",
    "Misfit",
    "Namespace",
    "NotFound",
    "OutcomeUnknown",
    "Outgoing",
    "Pages",
    "Path",
    "Paths",
    "PermissionDenied",
    "Presence",
    "Publication",
    "QuotaExceeded",
    "Refused",
    "Relay",
    "ReplaceOne",
    "Reply",
    "ReportedLinks",
    "Resolved",
    "RevisionGone",
    "RunStatus",
    "Sent",
    "Service",
    "StopReason",
    "Store",
    "Subscription",
    "Transaction",
    "TransactionAborted",
    "Unauthenticated",
    "Unavailable",
    "Undeliverable",
    "UnsupportedType",
    "UpdateMany",
    "UpdateOne",
    "Updated",
    "Watch",
    "WriteRequest",
    "Writes",
    "connect",
]

_T = TypeVar("_T")

# For annotations, and as the `spec` of mocks.
if TYPE_CHECKING:
    Client = _client.Client[Asyncio]
    Store = _client.Store[Asyncio]
    Transaction = _client.Transaction[Asyncio]
    Collection = _documents.Collection[Asyncio, _T]
    Namespace = _values.Namespace[Asyncio]
    Lock = _locks.Lock[Asyncio]
    HeldLock = _locks.HeldLock[Asyncio]
    Lease = _locks.Lease[Asyncio]
    Mailbox = _mailbox.Mailbox[Asyncio]
    Delivery = _mailbox.Delivery[Asyncio]
    DeliveryTransaction = _delivery_transaction.DeliveryTransaction[Asyncio]
    Consumer = _consumer.Consumer[Asyncio]
    Engine = _engine.Engine[Asyncio]
    EngineRunner = _engine_runner.EngineRunner[Asyncio]
    MailboxRunner = _run.MailboxRunner[Asyncio]
    Presence = _engine_runner.Presence[Asyncio]
    Paths = _paths.Paths[Asyncio]
    Pages = _results.Pages[Asyncio, _T]
    Watch = _watch.Watch[Asyncio, _T]
else:
    Client = asyncio_class(_client.Client)
    Store = asyncio_class(_client.Store)
    Transaction = asyncio_class(_client.Transaction)
    Collection = asyncio_class(_documents.Collection)
    Namespace = asyncio_class(_values.Namespace)
    Lock = asyncio_class(_locks.Lock)
    HeldLock = asyncio_class(_locks.HeldLock)
    Lease = asyncio_class(_locks.Lease)
    Mailbox = asyncio_class(_mailbox.Mailbox)
    Delivery = asyncio_class(_mailbox.Delivery)
    DeliveryTransaction = asyncio_class(_delivery_transaction.DeliveryTransaction)
    Consumer = asyncio_class(_consumer.Consumer)
    Engine = asyncio_class(_engine.Engine)
    EngineRunner = asyncio_class(_engine_runner.EngineRunner)
    MailboxRunner = asyncio_class(_run.MailboxRunner)
    Presence = _engine_runner.Presence
    Paths = asyncio_class(_paths.Paths)
    Pages = asyncio_class(_results.Pages)
    Watch = asyncio_class(_watch.Watch)


def connect(
    url: str | None = None,
    *,
    service: str = "",
    env: Mapping[str, str] | None = None,
    lazy: bool = False,
    **credentials: Unpack[_connecting.Credentials],
) -> Connecting:
    """Like `meshstore.connect`, for use with `await` or `async with`."""
    return Connecting(_connecting.target(url, credentials, env), text("service", service), lazy)


class Connecting:
    """A client that `await` or `async with` connects."""

    def __init__(self, target: _connecting.Target, service: str, lazy: bool = False) -> None:
        self._target = target
        self._settings = target.settings()
        self._service = service
        self._lazy = lazy

    def __await__(self) -> Generator[Any, None, Client]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> Client:
        if self._lazy:
            connection = _native.Connection.lazy(self._settings)
        else:
            connection = await Asyncio.wait(_native.Connection.open(self._settings))
        connector = Connector(self._target, connection)
        self._client = _client.Client(Link(Asyncio(), connector, self._service))
        return self._client

    def __reduce__(self) -> tuple[object, ...]:
        # Omit the settings, which hold the secrets.
        return Connecting, (self._target, self._service, self._lazy)

    async def __aexit__(self, *_: object) -> None:
        await self._client.close()
