"""Begins, commits and retries interactive transactions."""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Awaitable
from contextlib import suppress
from dataclasses import dataclass
from typing import Callable, Generic, Literal, TypeVar

from . import _native
from ._arguments import Seconds, milliseconds, positive_milliseconds
from ._link import Fields, Link
from ._modes import M
from ._writes import WriteTracker
from .errors import Error, TransactionAborted, invalid

T = TypeVar("T")

Isolation = Literal["serializable", "read_committed"]


@dataclass
class Outcome(Generic[T]):
    """The return value of a transaction's body, and the revision of its commit."""

    result: T
    revision: int


class Attempt(Generic[M]):
    """One transaction, from its beginning to its commit or rollback."""

    def __init__(self, link: Link[M], isolation: Isolation, timeout: Seconds, *, despite_failures: bool) -> None:
        if isolation not in ("serializable", "read_committed"):
            raise invalid("isolation", "must be serializable or read_committed")
        self._link = link
        self._request = {
            "isolation": f"ISOLATION_{isolation.upper()}",
            "timeout_ms": positive_milliseconds("timeout", timeout),
        }
        self._despite_failures = despite_failures
        self._writes = WriteTracker()

    async def begin(self) -> Link[M]:
        """Returns the link whose calls are part of the transaction."""
        # A forked child that leaves the `with` block must neither commit nor roll back.
        self._link = self._link.pin()
        begin = self._link.prepare("Storage/BeginTransaction", self._request)
        started = await self._link.mode.acquire(begin, undo=lambda response: self._rollback(response["transaction"]))
        self._id: str = started["transaction"]
        return self._link.inside(self._id, self._writes)

    async def commit(self) -> int:
        """Returns the revision that contains the writes."""
        try:
            self._writes.check(despite_failures=self._despite_failures)
        except Error:
            await self.roll_back()
            raise
        try:
            # The node counts unmet conditions as refusals too, but the caller has already handled them.
            request = {"transaction": self._id, "despite_refusals": True}
            return await self._link.write("Storage/Commit", request)
        except asyncio.CancelledError:
            # The commit may not have been sent. If it was, the rollback changes nothing.
            await self.roll_back()
            raise

    async def roll_back(self) -> None:
        # Do not mask the exception that is propagating; the timeout ends the transaction anyway.
        with suppress(Error):
            await self._link.mode.finish(self._rollback(self._id))

    def _rollback(self, id: str) -> _native.Pending[Fields]:
        """Prepares a rollback. It uses the native connection directly, so that it works after the client was closed."""
        return self._link.native.call("Storage/Rollback", {"transaction": id})


async def transact(link: Link[M], body: Callable[[Link[M]], Awaitable[T]], timeout: Seconds) -> Outcome[T]:
    """Runs `body` in a serializable transaction, and again after each abort until `timeout`."""
    deadline = time.monotonic() + milliseconds("timeout", timeout) / 1000
    backoff_s = 0.005
    while True:
        try:
            return await _run(Attempt(link, "serializable", timeout, despite_failures=False), body)
        except TransactionAborted:
            backoff_s = min(2 * backoff_s, 0.5)
            if time.monotonic() + backoff_s >= deadline:
                raise
        await link.mode.sleep(random.uniform(0, backoff_s))


async def _run(attempt: Attempt[M], body: Callable[[Link[M]], Awaitable[T]]) -> Outcome[T]:
    inside = await attempt.begin()
    try:
        result = await body(inside)
    except BaseException:
        await attempt.roll_back()
        raise
    return Outcome(result, await attempt.commit())
