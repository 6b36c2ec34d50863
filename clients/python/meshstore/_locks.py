"""Leases, and locks with fencing tokens. The native module keeps them alive, also while Python is busy."""

from __future__ import annotations

from collections import deque
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING

from . import _native
from ._arguments import Seconds, data, milliseconds, patience, text
from ._link import Link, Part
from ._modes import M, Scope, operation
from ._results import time_of
from .errors import Closed, DeadlineExceeded, Error, invalid

if TYPE_CHECKING:
    from ._client import Store


class Lease(Part[M]):
    """A lease that is kept alive until it is released. Keys that are written with `lease=` are deleted when it ends."""

    def __init__(self, link: Link[M], hold: _native.Hold) -> None:
        super().__init__(link)
        self._hold = hold
        self.id = hold.lease
        link.resources.holds.add(hold)

    @property
    def lost(self) -> bool:
        """Whether it may have ended. It does not come back."""
        return self._hold.is_lost()

    @operation
    async def wait_lost(self, timeout: Seconds | None = None) -> bool:
        """Waits until it may have ended, and returns whether that happened within `timeout`."""
        return await self._mode.wait(self._hold.lost(patience(timeout)))

    @operation
    async def release(self) -> None:
        """Ends it now. It is no error if it has ended already."""
        await self._release()

    async def _release(self, *, quietly: bool = False) -> None:
        """`quietly`: another exception is under way, and matters more. The lease then expires by itself."""
        self._link.resources.holds.discard(self._hold)
        with suppress(*([Error] if quietly else [])):
            await self._mode.finish(self._hold.release())

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.id}>"


def lease_id(lease: Lease[M] | int | None) -> int | None:
    return lease.id if isinstance(lease, Lease) else lease


class LeaseRequest(Scope[M, Lease[M]]):
    """A lease that is granted by `with`, or by `acquire`."""

    def __init__(self, link: Link[M], ttl: Seconds) -> None:
        self._link, self._mode, self._ttl_ms = link, link.mode, milliseconds("ttl", ttl)
        self._entered: deque[Lease[M]] = deque()

    @operation
    async def acquire(self) -> Lease[M]:
        """Grants the lease. It lives until it is released, or the client is closed."""
        return await self._grant()

    async def _grant(self) -> Lease[M]:
        hold = await self._mode.obtain(self._link.connection.lease(self._ttl_ms), undo=_native.Hold.release)
        return Lease(self._link, hold)

    async def _enter(self) -> Lease[M]:
        if self._entered:
            raise invalid("lease", "is in use by another `with`; call client.lease() for each")
        self._entered.append(await self._grant())
        return self._entered[-1]

    async def _exit(self, *, failed: bool) -> None:
        await self._entered.popleft()._release(quietly=failed)


class HeldLock(Lease[M]):
    """A lock that you hold, with the lease that holds it."""

    def __init__(self, link: Link[M], hold: _native.Hold) -> None:
        from ._client import Store  # noqa: PLC0415 (a store has locks, and a lock has a store)

        super().__init__(link, hold)
        self.token = hold.token
        """The fencing token, which is greater than those of all earlier holders."""
        self.client: Store[M] = Store(link.through(hold.fenced()))
        """Its writes raise `LockLost` once the lock is no longer yours. Make the protected writes through it."""


@dataclass(frozen=True)
class Holder:
    """Who holds a lock."""

    token: int
    lease: int
    principal: str
    value: bytes
    since: datetime


class Lock(Scope[M, HeldLock[M]]):
    """A lock of the cluster. Those who wait get it in the order in which they came. It is not reentrant."""

    def __init__(self, link: Link[M], name: str, *, ttl: Seconds, timeout: Seconds | None, value: bytes | str) -> None:
        self._link, self._mode = link, link.mode
        self.name = text("name", name)
        self._value, self._ttl_ms, self._wait_ms = data("value", value), milliseconds("ttl", ttl), patience(timeout)
        # Threads may share this object. There are several holds only if all but the newest are lost, so each `with` ends
        # the oldest.
        self._entered: deque[HeldLock[M]] = deque()

    @operation
    async def acquire(self) -> HeldLock[M]:
        """Waits for the lock. Raises `DeadlineExceeded` when its timeout is over."""
        return await self._acquire()

    @operation
    async def try_acquire(self) -> HeldLock[M] | None:
        """Takes the lock if it is free and nobody waits for it."""
        return await self._take(wait_ms=0)

    @operation
    async def holder(self) -> Holder | None:
        """Who holds the lock; None if it is free."""
        holder = (await self._link.call("Lock/Show", {"name": self.name}))["holder"]
        return None if holder is None else Holder(since=time_of(holder.pop("since_ms")), **holder)

    async def _take(self, *, wait_ms: int) -> HeldLock[M] | None:
        hold = await self._mode.wait(self._link.connection.lock(self.name, self._value, self._ttl_ms, wait_ms))
        if hold is not None and self._link.resources.closed:
            await self._mode.finish(hold.release())
            raise Closed(f"the client was closed while it waited for the lock {self.name}")
        return None if hold is None else HeldLock(self._link, hold)

    async def _acquire(self) -> HeldLock[M]:
        held = await self._take(wait_ms=self._wait_ms)
        if held is None:
            raise DeadlineExceeded(f"the lock {self.name} is held by others")
        return held

    async def _enter(self) -> HeldLock[M]:
        held = await self._acquire()
        self._entered.append(held)
        return held

    async def _exit(self, *, failed: bool) -> None:
        await self._entered.popleft()._release(quietly=failed)
