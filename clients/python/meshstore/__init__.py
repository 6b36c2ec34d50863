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

from . import _connecting, _generic
from . import aio as aio
from ._arguments import text
from ._common import *  # noqa: F403
from ._connector import Connector
from ._link import Link
from ._modes import Blocking, block_on

if TYPE_CHECKING:
    from typing_extensions import Unpack
else:
    # Type checkers find the same names without this list, and could not evaluate it.
    __all__ = list(aio.__all__)

__version__ = _native.VERSION

_T = TypeVar("_T")

# Type aliases for annotations: the generic classes in their blocking mode.
Client = _generic.Client[Blocking]
Store = _generic.Store[Blocking]
Transaction = _generic.Transaction[Blocking]
Collection = _generic.Collection[Blocking, _T]
Namespace = _generic.Namespace[Blocking]
Lock = _generic.Lock[Blocking]
HeldLock = _generic.HeldLock[Blocking]
Lease = _generic.Lease[Blocking]
Mailbox = _generic.Mailbox[Blocking]
Delivery = _generic.Delivery[Blocking]
DeliveryTransaction = _generic.DeliveryTransaction[Blocking]
Consumer = _generic.Consumer[Blocking]
Engine = _generic.Engine[Blocking]
EngineRunner = _generic.EngineRunner[Blocking]
MailboxRunner = _generic.MailboxRunner[Blocking]
Presence = _generic.Presence[Blocking]
Paths = _generic.Paths[Blocking]
Pages = _generic.Pages[Blocking, _T]
Watch = _generic.Watch[Blocking, _T]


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
    return _generic.Client(Link(Blocking(), Connector(target, connection), service))
