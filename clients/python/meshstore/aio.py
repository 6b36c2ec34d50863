"""The asyncio client: the same API as `meshstore`, but calls are awaited.

    async with meshstore.aio.connect("meshstore://127.0.0.1:7401") as db:
        await db.state.put("greeting", "hello mesh")

Cancelling a task cancels its call. A write that was sent may still be applied. Locks, leases, transactions
and watches of `async with` are released even if the task is cancelled again while it leaves the block.
"""

from __future__ import annotations

from collections.abc import Generator, Mapping
from typing import TYPE_CHECKING, Any, TypeVar

from . import _common, _connecting, _generic, _native
from ._arguments import text
from ._common import *  # noqa: F403
from ._connector import Connector
from ._link import Link
from ._modes import Asyncio, asyncio_class

if TYPE_CHECKING:
    from typing_extensions import Unpack
else:
    # Type checkers find the same names without this list, and could not evaluate it.
    # The filter drops private names, and those such as `@py_builtins`, which pytest adds.
    __all__ = [name for name in (*dir(_common), *dir(_generic), "connect") if name[0].isalpha()]

_T = TypeVar("_T")

# For annotations. At run time they are the generated classes with coroutine functions, which can be the `spec` of a mock.
if TYPE_CHECKING:
    Client = _generic.Client[Asyncio]
    Store = _generic.Store[Asyncio]
    Transaction = _generic.Transaction[Asyncio]
    Collection = _generic.Collection[Asyncio, _T]
    Namespace = _generic.Namespace[Asyncio]
    Lock = _generic.Lock[Asyncio]
    HeldLock = _generic.HeldLock[Asyncio]
    Lease = _generic.Lease[Asyncio]
    Mailbox = _generic.Mailbox[Asyncio]
    Delivery = _generic.Delivery[Asyncio]
    DeliveryTransaction = _generic.DeliveryTransaction[Asyncio]
    Consumer = _generic.Consumer[Asyncio]
    Engine = _generic.Engine[Asyncio]
    EngineRunner = _generic.EngineRunner[Asyncio]
    MailboxRunner = _generic.MailboxRunner[Asyncio]
    Presence = _generic.Presence[Asyncio]
    Paths = _generic.Paths[Asyncio]
    Pages = _generic.Pages[Asyncio, _T]
    Watch = _generic.Watch[Asyncio, _T]
else:
    globals().update({name: asyncio_class(cls) for name, cls in vars(_generic).items() if name in __all__})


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
        target.settings()  # Reads the credentials now, so that `connect` raises their errors.
        self._service = service
        self._lazy = lazy

    def __await__(self) -> Generator[Any, None, Client]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> Client:
        settings = self._target.settings()
        if self._lazy:
            connection = _native.Connection.lazy(settings)
        else:
            connection = await Asyncio.wait(_native.Connection.open(settings))
        self._client = _generic.Client(Link(Asyncio(), Connector(self._target, connection), self._service))
        return self._client

    async def __aexit__(self, *_: object) -> None:
        await self._client.close()
