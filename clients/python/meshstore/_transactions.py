"""Begins, commits and retries transactions. The native module holds back their blind writes until the next call or the commit."""

from __future__ import annotations

import random
import time
from collections.abc import Awaitable
from contextlib import suppress
from typing import Callable, Generic, Literal, TypeVar

from ._arguments import Seconds, milliseconds, positive_milliseconds
from ._link import Fields, Link
from ._modes import M
from ._writes import WriteTracker
from .errors import Error, TransactionAborted, invalid

T = TypeVar("T")

Isolation = Literal["serializable", "read_committed"]

_MAX_TIMEOUT_MS = 300_000


class Attempt(Generic[M]):
    """One transaction, from its beginning to its commit or rollback."""

    def __init__(
        self, link: Link[M], timeout: Seconds, *, isolation: Isolation = "serializable", despite_failures: bool = False
    ) -> None:
        if isolation not in ("serializable", "read_committed"):
            raise invalid("isolation", "must be serializable or read_committed")
        self._timeout_ms = positive_milliseconds("timeout", timeout)
        if self._timeout_ms > _MAX_TIMEOUT_MS:
            raise invalid("timeout", "must be at most 5 minutes")
        self._link = link
        self._is_serializable = isolation == "serializable"
        self._despite_failures = despite_failures
        self._writes = WriteTracker()

    def begin(self) -> Link[M]:
        """Returns the link whose calls are part of the transaction. Nothing is sent yet."""
        self._native = self._link.connection.begin(self._is_serializable, self._timeout_ms, self._despite_failures)
        self._link = self._link.inside(self._native, self._writes)
        return self._link

    def defer(self, method: str, request: Fields) -> None:
        """Adds a write that travels with the commit, and without which that fails."""
        self._native.defer(method, request)

    async def commit(self) -> int:
        """Returns the revision that contains the writes. If it raises, call `roll_back`: the commit may not have been sent."""
        self._writes.check(despite_failures=self._despite_failures)
        _, _, revision = await self._link.call_all([], commit=True)
        return revision

    async def roll_back(self) -> None:
        # Do not mask the exception that is propagating; the timeout ends the transaction anyway.
        with suppress(Error):
            await self._link.mode.finish(self._native.roll_back())


async def transact(link: Link[M], run: Callable[[Attempt[M]], Awaitable[T]], timeout: Seconds) -> T:
    """Calls `run`, which begins and commits a serializable transaction, and again after each abort until `timeout`."""
    deadline = time.monotonic() + milliseconds("timeout", timeout) / 1000
    backoff_s = 0.005
    while True:
        attempt = Attempt(link, timeout)
        try:
            return await run(attempt)
        except BaseException as error:
            await attempt.roll_back()
            backoff_s = min(2 * backoff_s, 0.5)
            if not isinstance(error, TransactionAborted) or time.monotonic() + backoff_s >= deadline:
                raise
        await link.mode.sleep(random.uniform(0, backoff_s))
