"""One implementation of the API for both blocking (sync) and asyncio (async) callers.

Each operation is written once, as a coroutine that waits only through its mode. `Asyncio` suspends it until the event loop
delivers the outcome. `Blocking` blocks the thread, so the coroutine never suspends, and is run to completion without a loop. The
mode is also a type parameter, which tells a type checker whether a call must be awaited.

Frameworks and mocks check whether a method is a coroutine function before they call it. The classes are therefore defined with
blocking methods, and asyncio objects are instances of generated subclasses that expose the original coroutine functions.

One operation calls another through its class, which works in both modes: `await Lock.acquire.coroutine(lock)`.
"""

from __future__ import annotations

import asyncio
import functools
import inspect
import select
import threading
import time
import types
import weakref
from collections.abc import Coroutine
from typing import TYPE_CHECKING, Any, Callable, Generic, Protocol, TypeVar, cast, overload

from ._completion import deliver
from ._gevent import hub_calls
from ._native import Mailbox, Pending
from ._process import ProcessLocal

if TYPE_CHECKING:
    from ._link import Link

R = TypeVar("R")
R_co = TypeVar("R_co", covariant=True)


def block_on(pending: Pending[R]) -> R:
    """Runs a native call, blocking the thread until it completes. Under gevent, only the greenlet blocks."""
    calls = hub_calls()
    return pending.wait() if calls is None else calls.wait(pending)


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
        return block_on(pending)

    @staticmethod
    async def acquire(pending: Pending[R], undo: Callable[[R], Pending[Any]]) -> R:
        calls = hub_calls()
        return pending.wait() if calls is None else calls.acquire(pending, undo)

    @staticmethod
    async def finish(*pendings: Pending[Any]) -> None:
        if calls := hub_calls():
            calls.finish(*pendings)
            return
        for pending in pendings:
            pending.wait()

    @staticmethod
    async def sleep(seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251 (blocking is what this mode does)


class Asyncio:
    """The mode of `meshstore.aio`: a call returns a coroutine."""

    @staticmethod
    async def wait(pending: Pending[R]) -> R:
        """Runs a native call. Cancelling the task cancels it."""
        loop = asyncio.get_running_loop()
        mailbox = _mailbox_of(loop)
        future: asyncio.Future[R] = loop.create_future()
        ticket = mailbox.start(pending, future)
        try:
            return await future
        finally:
            mailbox.cancel(ticket)
            # A result that raced with a cancellation, such as a lock, must not be kept alive by the traceback.
            del future

    @staticmethod
    async def acquire(pending: Pending[R], undo: Callable[[R], Pending[Any]]) -> R:
        """Runs a call that acquires a resource. If the task is cancelled, `undo` releases the resource once it is acquired."""

        def undo_when_done(done: asyncio.Future[R]) -> None:
            if done.exception() is None:
                _start(undo(done.result())).cancel()

        future = _start(pending)
        try:
            return await asyncio.shield(future)
        except asyncio.CancelledError:
            future.add_done_callback(undo_when_done)
            raise

    @staticmethod
    async def finish(*pendings: Pending[Any]) -> None:
        """Makes shielded clean-up calls: they complete even if the task is cancelled, as anyio does at every `await`."""
        await asyncio.gather(*map(_start, pendings))

    @staticmethod
    async def sleep(seconds: float) -> None:
        await asyncio.sleep(seconds)


# How soon `_relay` notices that its loop is closed.
_RELAY_TIMEOUT_S = 0.5

_mailboxes: ProcessLocal[weakref.WeakKeyDictionary[object, Mailbox]] = ProcessLocal(weakref.WeakKeyDictionary)


def _mailbox_of(loop: asyncio.AbstractEventLoop) -> Mailbox:
    by_loop = _mailboxes.get()
    mailbox = by_loop.get(loop)
    if mailbox is None:
        mailbox = by_loop[loop] = Mailbox()
        try:
            loop.add_reader(mailbox.fileno(), deliver, mailbox)
        except NotImplementedError:
            arguments = (loop, mailbox, mailbox.fileno())
            threading.Thread(target=_relay, args=arguments, name="meshstore-relay", daemon=True).start()
    return mailbox


def _relay(loop: asyncio.AbstractEventLoop, mailbox: Mailbox, descriptor: int) -> None:
    """Watches the mailbox for a loop without `add_reader`, such as the default one of Windows, until the loop is closed."""
    # The descriptor stays readable until the loop has collected the outcomes, so only one delivery is scheduled at a time.
    idle = threading.Event()
    idle.set()

    def deliver_once() -> None:
        try:
            deliver(mailbox)
        finally:
            idle.set()

    while not loop.is_closed():
        if idle.wait(_RELAY_TIMEOUT_S) and select.select([descriptor], [], [], _RELAY_TIMEOUT_S)[0]:
            idle.clear()
            try:
                loop.call_soon_threadsafe(deliver_once)
            except RuntimeError:  # The loop was closed meanwhile.
                return


def _start(pending: Pending[R]) -> asyncio.Future[R]:
    """Starts work that runs to completion. Cancelling the future only discards the outcome."""
    loop = asyncio.get_running_loop()
    future: asyncio.Future[R] = loop.create_future()
    _mailbox_of(loop).start(pending, future)
    return future


M = TypeVar("M", bound="Blocking | Asyncio")


class ModeAware(Generic[M]):
    """The base of all classes whose operations either block or are coroutines, depending on their mode."""

    _mode: M

    if not TYPE_CHECKING:

        def __new__(cls, link: Link[M] | None = None, *args: object, **kwargs: object) -> ModeAware[M]:
            is_asyncio = link is not None and isinstance(link.mode, Asyncio)
            return super().__new__(asyncio_class(cls) if is_asyncio else cls)

    def __reduce__(self) -> tuple[object, ...]:
        # pickle looks classes up by name, and an asyncio class has the same name as the class that it was derived from.
        cls = type(self)
        is_asyncio = "_is_asyncio" in vars(cls)
        return _empty_instance, (cls.__bases__[0] if is_asyncio else cls, is_asyncio), vars(self)

    def _require(self, mode: type[Blocking | Asyncio], statement: str) -> None:
        """Rejects `with` and `for` in asyncio mode, and `async with` and `async for` in blocking mode."""
        if not isinstance(self._mode, mode):
            if mode is Blocking:
                raise TypeError(f"this client is one of meshstore.aio; write `async {statement}`")
            raise TypeError(f"this client blocks; write `{statement}`, or connect with meshstore.aio")


def _empty_instance(cls: type, is_asyncio: bool) -> object:
    return object.__new__(asyncio_class(cls) if is_asyncio else cls)


if TYPE_CHECKING:
    from typing_extensions import Concatenate, ParamSpec

    P = ParamSpec("P")

    class Operation(Protocol[P, R_co]):
        """How a type checker sees a method with `@operation`."""

        def coroutine(self, instance: Any, /, *args: P.args, **kwargs: P.kwargs) -> Coroutine[Any, Any, R_co]: ...
        @overload
        def __get__(self, instance: None, owner: object, /) -> Operation[P, R_co]: ...
        @overload
        def __get__(self, instance: ModeAware[Blocking], owner: object, /) -> Callable[P, R_co]: ...
        @overload
        def __get__(self, instance: ModeAware[Asyncio], owner: object, /) -> Callable[P, Coroutine[Any, Any, R_co]]: ...


def operation(method: Callable[Concatenate[Any, P], Coroutine[Any, Any, R]]) -> Operation[P, R]:
    """Wraps a coroutine method in a blocking method. `asyncio_class` restores the original."""

    @functools.wraps(method)
    def blocking(self: ModeAware[Any], /, *args: P.args, **kwargs: P.kwargs) -> object:
        return Blocking.run(method(self, *args, **kwargs))

    # Tools follow `__wrapped__`, and would mistake the wrapper for a coroutine function.
    del blocking.__wrapped__
    vars(blocking).update(__signature__=inspect.signature(method), coroutine=method)
    return cast("Operation[P, R]", blocking)


@functools.cache
def asyncio_class(cls: type) -> type:
    """The subclass of a `ModeAware` class in which the operations are coroutine functions. Other classes need none."""
    if "_is_asyncio" in vars(cls) or ModeAware not in cls.__mro__:
        return cls
    members = {name: member.coroutine for name, member in vars(cls).items() if hasattr(member, "coroutine")}
    members.update(_is_asyncio=True, __module__=cls.__module__, __doc__=cls.__doc__)
    # The mode is no longer a type parameter, so `Generic` would expect the wrong number of arguments.
    members["__class_getitem__"] = classmethod(types.GenericAlias)
    bases = [asyncio_class(base) for base in cls.__bases__ if ModeAware in base.__mro__]
    return type(cls.__name__, (cls, *bases), members)


class Scope(ModeAware[M], Generic[M, R]):
    """A context manager for `with` or `async with`, depending on its mode."""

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


class Stream(ModeAware[M], Generic[M, R]):
    """An iterator for `for` or `async for`, depending on its mode."""

    async def _next(self) -> R | None:
        """The next item; None at the end."""
        raise NotImplementedError

    def __iter__(self: Stream[Blocking, R]) -> Stream[Blocking, R]:
        self._require(Blocking, "for")
        return self

    def __next__(self: Stream[Blocking, R]) -> R:
        self._require(Blocking, "for")
        if (item := Blocking.run(self._next())) is None:
            raise StopIteration
        return item

    def __aiter__(self: Stream[Asyncio, R]) -> Stream[Asyncio, R]:
        self._require(Asyncio, "for")
        return self

    async def __anext__(self: Stream[Asyncio, R]) -> R:
        if (item := await self._next()) is None:
            raise StopAsyncIteration
        return item
