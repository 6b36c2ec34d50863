"""The Python client of meshstore.

    import meshstore

    db = meshstore.connect("meshstore://127.0.0.1:7401")
    db.state.put("greeting", "hello mesh")

`meshstore.aio` is the same API for asyncio.
"""

from __future__ import annotations

import platform
from collections.abc import Mapping
from typing import TYPE_CHECKING, TypeVar

try:
    from . import _native
except ImportError as error:
    raise ImportError(
        f"this copy of meshstore has no native module for {platform.system()} on {platform.machine()}; "
        "install a wheel for this platform, or build one: pip install ./clients/python"
    ) from error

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
    _paths,
    _results,
    _run,
    _values,
    _watch,
)
from . import aio as aio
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
from ._modes import Blocking, block_on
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

__version__ = _native.VERSION

_T = TypeVar("_T")

# Type aliases for annotations: the generic classes in their blocking mode.
Client = _client.Client[Blocking]
Store = _client.Store[Blocking]
Transaction = _client.Transaction[Blocking]
Collection = _documents.Collection[Blocking, _T]
Namespace = _values.Namespace[Blocking]
Lock = _locks.Lock[Blocking]
HeldLock = _locks.HeldLock[Blocking]
Lease = _locks.Lease[Blocking]
Mailbox = _mailbox.Mailbox[Blocking]
Delivery = _mailbox.Delivery[Blocking]
DeliveryTransaction = _delivery_transaction.DeliveryTransaction[Blocking]
Consumer = _consumer.Consumer[Blocking]
Engine = _engine.Engine[Blocking]
EngineRunner = _engine_runner.EngineRunner[Blocking]
MailboxRunner = _run.MailboxRunner[Blocking]
Presence = _engine_runner.Presence[Blocking]
Paths = _paths.Paths[Blocking]
Pages = _results.Pages[Blocking, _T]
Watch = _watch.Watch[Blocking, _T]


def connect(
    url: str | None = None,
    *,
    service: str = "",
    env: Mapping[str, str] | None = None,
    lazy: bool = False,
    **credentials: Unpack[_connecting.Credentials],
) -> Client:
    """Connects to a cluster, and returns once a node has responded. With `lazy` it returns at once, and connects on first use.

    `url` has the form `meshstore://node-1,node-2:7402/?deadline=2s`, and defaults to `MESHSTORE_ENDPOINTS` or `127.0.0.1:7401`.
    `service` owns the collections whose names have no dot. For TLS, pass `ca` with `token`, `token_file`, or `cert` and `key`;
    files are reloaded when they change. `server_id` is a SPIFFE ID that the nodes must present. `env` replaces `os.environ` as
    the source of defaults.

    Credentials are read from the environment only if you pass none, and `service` defaults to the authenticated service. A forked
    worker that cannot read the credential files keeps the credentials that were loaded here. `ca`, `cert` and `key` are paths or
    PEM bytes.
    """
    target = _connecting.target(url, credentials, env)
    service = text("service", service)
    settings = target.settings()
    connection = _native.Connection.lazy(settings) if lazy else block_on(_native.Connection.open(settings))
    return _client.Client(Link(Blocking(), Connector(target, connection), service))
