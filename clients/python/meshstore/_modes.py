"""One API for threads and for asyncio.

Each operation is written once, as a coroutine that waits only through its mode. `Asyncio` suspends it until the event loop
delivers the outcome. `Blocking` waits on the spot, so the coroutine never suspends, and is run to its end without a loop. The
mode is also a type parameter, by which a type checker knows whether a call must be awaited.
"""

from __future__ import annotations

import asyncio
import functools
import time
import weakref
from collections.abc import Coroutine
from typing import TYPE_CHECKING, Any, Callable, Generic, Protocol, TypeVar, cast, overload

from ._native import Mailbox, Pending

R = TypeVar("R")
R_co = TypeVar("R_co", covariant=True)


class Blocking:
    """The mode of `meshstore.connect`: a call returns its result."""

    @staticmethod
    def run(coroutine: Coroutine[Any, Any, R]) -> R:
        try:
            coroutine.send(None)
        except StopIteration as done:
            return cast("R", done.value)
        coroutine.close()
        raise RuntimeError("a blocking client cannot wait for asyncio; use meshstore.aio")

    @staticmethod
    async def wait(pending: Pending[R]) -> R:
        return pending.wait()

    @staticmethod
    async def sleep(seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251 (blocking is what this mode does)


class Asyncio:
    """The mode of `meshstore.aio`: a call returns a coroutine."""

    @staticmethod
    def run(coroutine: Coroutine[Any, Any, R]) -> Coroutine[Any, Any, R]:
        return coroutine

    @staticmethod
    async def wait(pending: Pending[R]) -> R:
        loop = asyncio.get_running_loop()
        mailbox = _mailboxes.get(loop) or _open_mailbox(loop)
        future: asyncio.Future[R] = loop.create_future()
        ticket = mailbox.start(pending, future)
        try:
            return await future
        finally:
            mailbox.cancel(ticket)

    @staticmethod
    async def sleep(seconds: float) -> None:
        await asyncio.sleep(seconds)


_mailboxes: weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, Mailbox] = weakref.WeakKeyDictionary()


def _open_mailbox(loop: asyncio.AbstractEventLoop) -> Mailbox:
    mailbox = _mailboxes[loop] = Mailbox()
    loop.add_reader(mailbox.fileno(), _deliver, mailbox)
    return mailbox


def _deliver(mailbox: Mailbox) -> None:
    for future, value, error in mailbox.collect():
        if future.cancelled():
            continue
        if error is None:
            future.set_result(value)
        else:
            future.set_exception(error)


M = TypeVar("M", bound="Blocking | Asyncio")


class Driven(Generic[M]):
    """Something whose operations run in a mode."""

    _mode: M

    def _require(self, mode: type[Blocking | Asyncio], statement: str) -> None:
        """Refuses `with` and `for` in asyncio, and their `async` forms without it."""
        if not isinstance(self._mode, mode):
            if mode is Blocking:
                raise TypeError(f"this client is one of meshstore.aio; write `async {statement}`")
            raise TypeError(f"this client blocks; write `{statement}`, or connect with meshstore.aio")


if TYPE_CHECKING:
    from typing_extensions import Concatenate, ParamSpec

    P = ParamSpec("P")

    class Operation(Protocol[P, R_co]):
        """How a type checker sees a method with `@operation`."""

        @overload
        def __get__(self, of: Driven[Blocking], owner: object, /) -> Callable[P, R_co]: ...
        @overload
        def __get__(self, of: Driven[Asyncio], owner: object, /) -> Callable[P, Coroutine[Any, Any, R_co]]: ...


def operation(method: Callable[Concatenate[Any, P], Coroutine[Any, Any, R]]) -> Operation[P, R]:
    """Makes a coroutine method block or not, as the mode of its object says."""

    @functools.wraps(method)
    def driven(self: Driven[Any], /, *args: P.args, **kwargs: P.kwargs) -> object:
        return self._mode.run(method(self, *args, **kwargs))

    return cast("Operation[P, R]", driven)


class Scope(Driven[M], Generic[M, R]):
    """A context manager for `with` or `async with`, as its mode says."""

    async def _enter(self) -> R:
        raise NotImplementedError

    async def _exit(self, *, failed: bool) -> None:
        raise NotImplementedError

    def __enter__(self: Scope[Blocking, R]) -> R:
        self._require(Blocking, "with")
        return Blocking.run(self._enter())

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        Blocking.run(self._exit(failed=kind is not None))

    async def __aenter__(self: Scope[Asyncio, R]) -> R:
        self._require(Asyncio, "with")
        return await self._enter()

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        await self._exit(failed=kind is not None)


class Stream(Driven[M], Generic[M, R]):
    """An iterator for `for` or `async for`, as its mode says."""

    async def _next(self) -> R:
        """The next item. Raises StopAsyncIteration at the end."""
        raise NotImplementedError

    def __iter__(self: Stream[Blocking, R]) -> Stream[Blocking, R]:
        self._require(Blocking, "for")
        return self

    def __next__(self: Stream[Blocking, R]) -> R:
        self._require(Blocking, "for")
        try:
            return Blocking.run(self._next())
        except StopAsyncIteration:
            raise StopIteration from None

    def __aiter__(self: Stream[Asyncio, R]) -> Stream[Asyncio, R]:
        self._require(Asyncio, "for")
        return self

    async def __anext__(self: Stream[Asyncio, R]) -> R:
        return await self._next()
