"""Leases, and locks with fencing tokens. The native module keeps them alive, even while Python is busy."""

from __future__ import annotations

from collections import deque
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, Any, TypeVar

from . import _native
from ._arguments import Seconds, data, milliseconds, text, timeout_ms
from ._link import Handle, Link
from ._modes import M, Scope, operation
from ._process import ProcessLocal
from ._results import datetime_from_ms
from .errors import Closed, DeadlineExceeded, Error, invalid

if TYPE_CHECKING:
    from ._client import Store

L = TypeVar("L", bound="Lease[Any]")


class Lease(Handle[M]):
    """A lease that is kept alive until it is released. Keys that are written with `lease=` are deleted when it ends."""

    def __init__(self, link: Link[M], guard: _native.LeaseGuard) -> None:
        super().__init__(link.pin())
        self._guard = guard
        self.id = guard.lease
        link.resources.guards.add(guard)

    @property
    def lost(self) -> bool:
        """Whether the lease may have expired or was released. Once true, it stays true."""
        return self._guard.is_lost()

    @operation
    async def wait_lost(self, timeout: Seconds | None = None) -> bool:
        """Waits until the lease may have expired, and returns whether that happened within `timeout`."""
        return await self._mode.wait(self._guard.lost(timeout_ms(timeout)))

    @operation
    async def release(self) -> None:
        """Revokes the lease, which releases its lock and deletes its keys. It is not an error if it has ended already."""
        await self._release()

    async def _release(self, *, quietly: bool = False) -> None:
        """Revokes the lease. `quietly` suppresses errors, which would mask another exception; the lease then expires."""
        self._link.resources.guards.discard(self._guard)
        with suppress(*([Error] if quietly else [])):
            await self._mode.finish(self._guard.release())

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.id}>"


def lease_id(lease: Lease[M] | int | None) -> int | None:
    return lease.id if isinstance(lease, Lease) else lease


class LeaseScope(Handle[M], Scope[M, L]):
    """A context manager that holds a lease, a lock or a presence while its block runs."""

    def __init__(self, link: Link[M]) -> None:
        super().__init__(link)
        # One entry for each open `with`; threads may share a lock. There are several only if the older holders have lost it.
        # An exit releases the oldest, so that a former holder never releases the current one's lock.
        self._entered: ProcessLocal[deque[L]] = ProcessLocal(deque)

    def _require_unused(self, noun: str) -> None:
        if self._entered.get():
            raise invalid(noun, f"is in use by another `with`; call client.{noun}() for each")

    def _hold(self, lease: L) -> L:
        self._entered.get().append(lease)
        return lease

    async def _exit(self, *, failed: bool) -> None:
        # In a child that was forked within the block, there is nothing to release.
        if entered := self._entered.get():
            await entered.popleft()._release(quietly=failed)


class LeaseRequest(LeaseScope[M, Lease[M]]):
    """A lease that is granted by `with`, or by `acquire`."""

    def __init__(self, link: Link[M], ttl: Seconds) -> None:
        super().__init__(link)
        self._ttl_ms = milliseconds("ttl", ttl)

    @operation
    async def acquire(self) -> Lease[M]:
        """Grants the lease. It lives until it is released, or the client is closed."""
        guard = await self._mode.acquire(self._link.connection.lease(self._ttl_ms), undo=_native.LeaseGuard.release)
        return Lease(self._link, guard)

    async def _enter(self) -> Lease[M]:
        self._require_unused("lease")
        return self._hold(await LeaseRequest.acquire.coroutine(self))


class FencedLease(Lease[M]):
    """The lease of something that has one holder at a time: a lock, or the presence of a node."""

    def __init__(self, link: Link[M], guard: _native.LeaseGuard) -> None:
        from ._client import Store  # noqa: PLC0415 (a store has locks, and a lock has a store)

        super().__init__(link, guard)
        self.token = guard.token
        """The fencing token, which is greater than those of all earlier holders."""
        self.client: Store[M] = Store(link.pin(guard.fenced()))
        """A client whose writes raise `LockLost` once you are no longer the holder. Make the protected writes through it."""


class HeldLock(FencedLease[M]):
    """An acquired lock, together with its lease."""


@dataclass(frozen=True)
class Holder:
    """The current holder of a lock."""

    token: int
    lease: int
    principal: str
    value: bytes
    since: datetime


class Lock(LeaseScope[M, HeldLock[M]]):
    """A distributed lock. Waiters are served first come, first served. It is not reentrant."""

    def __init__(self, link: Link[M], name: str, *, ttl: Seconds, timeout: Seconds | None, value: bytes | str) -> None:
        super().__init__(link)
        self.name = text("name", name)
        self._value = data("value", value)
        self._ttl_ms = milliseconds("ttl", ttl)
        self._wait_ms = timeout_ms(timeout)

    @operation
    async def acquire(self) -> HeldLock[M]:
        """Waits for the lock. Raises `DeadlineExceeded` on timeout."""
        held = await self._take(wait_ms=self._wait_ms)
        if held is None:
            error = DeadlineExceeded(f"the lock {self.name} is held by others")
            error.cause = "LOCK_HELD"
            raise error
        return held

    @operation
    async def try_acquire(self) -> HeldLock[M] | None:
        """Acquires the lock if it is free and has no waiters."""
        return await self._take(wait_ms=0)

    @operation
    async def holder(self) -> Holder | None:
        """Who holds the lock; None if it is free."""
        holder = (await self._link.call("Lock/Show", {"name": self.name}))["holder"]
        return None if holder is None else Holder(since=datetime_from_ms(holder.pop("since_ms")), **holder)

    async def _take(self, *, wait_ms: int) -> HeldLock[M] | None:
        guard = await self._mode.wait(self._link.connection.lock(self.name, self._value, self._ttl_ms, wait_ms))
        if guard is not None and self._link.closed:
            await self._mode.finish(guard.release())
            raise Closed(f"the client was closed while it waited for the lock {self.name}")
        return None if guard is None else HeldLock(self._link, guard)

    async def _enter(self) -> HeldLock[M]:
        return self._hold(await Lock.acquire.coroutine(self))
