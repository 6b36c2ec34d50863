"""Watches as iterators of single changes."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Generator
from dataclasses import dataclass
from functools import partial
from typing import Any, Callable, Generic, Literal, TypeVar

from . import _native
from ._arguments import Seconds, patience
from ._link import Fields, Link
from ._modes import Asyncio, Blocking, M, Scope, Stream, operation
from .errors import invalid

T = TypeVar("T")


@dataclass(frozen=True)
class Change(Generic[T]):
    """A change of one record, or a mark in the stream, which has no key.

    `put` and `delete` concern a record. `current`: the current content is complete. `clear`: all records are gone.
    `reset`: deletions were missed; forget what you know, and read it again.
    """

    kind: Literal["put", "delete", "current", "clear", "reset"]
    revision: int
    key: str = ""
    value: T | None = None
    previous: T | None = None
    """None if the record is new, or its previous value is not known."""


def selected(key: str | None, prefix: str | None) -> Fields:
    """The `WatchKeys` for the arguments of a watch."""
    if key is not None and prefix is not None:
        raise invalid("prefix", "cannot be combined with key")
    return {"key": key, "prefix": prefix}


class Watch(Stream[M, Change[T]], Scope[M, "Watch[M, T]"]):
    """The changes of something, in order, each once, also when nodes fail.

    A blocking watch has started when it is returned. In asyncio it starts with `await`, `async with` or `async for`.
    """

    def __init__(
        self, link: Link[M], target: Fields, read: Callable[[Fields], T], *, after: int | None, current: bool
    ) -> None:
        if current and after is not None:
            raise invalid("after", "cannot be combined with current")
        self._link, self._mode, self._read = link, link.mode, read
        self._request = {**target, "after_revision": after, "current": current or None}
        self._stream: _native.Watch | None = None
        self._closed = False
        self._changes: deque[Callable[[], Change[T]]] = deque()
        self._revision = self._upcoming = after
        if isinstance(self._mode, Blocking):
            Blocking.run(self._start())

    @property
    def revision(self) -> int | None:
        """All changes up to this revision have been returned; continue with `after=`. None while there is no such revision."""
        return self._revision if self._changes else self._upcoming

    @operation
    async def next(self, timeout: Seconds | None = None) -> Change[T] | None:
        """The next change; None if none comes within `timeout`, or the watch is closed."""
        return await self._wait(patience(timeout))

    def close(self) -> None:
        """Ends the watch, and every loop over it. Any thread may call it."""
        self._closed = True
        if self._stream is not None:
            self._stream.close()

    def __await__(self: Watch[Asyncio, T]) -> Generator[Any, None, Watch[Asyncio, T]]:
        return self._enter().__await__()

    async def _start(self) -> _native.Watch:
        if self._stream is None:
            started = await self._mode.wait(self._link.connection.watch(self._request))
            self._stream = started
            if self._closed:
                started.close()
            self._link.resources.watches.add(self)
            if not self._request["current"]:
                self._revision = self._upcoming = started.revision
        return self._stream

    async def _enter(self) -> Watch[M, T]:
        await self._start()
        return self

    async def _exit(self, *, failed: bool) -> None:
        self.close()

    async def _next(self) -> Change[T]:
        change = await self._wait(patience(None))
        if change is None:
            raise StopAsyncIteration
        return change

    async def _wait(self, wait_ms: int) -> Change[T] | None:
        stream = await self._start()
        until, has_waited = time.monotonic() + wait_ms / 1000, False
        while not self._closed:
            if self._changes:
                return self._changes.popleft()()
            if event := stream.take():
                self._unpack(*event)
                continue
            left_ms = round((until - time.monotonic()) * 1000)
            if has_waited and left_ms <= 0:
                break
            await self._mode.wait(stream.ready(max(left_ms, 0)))
            has_waited = True
        return None

    def _unpack(self, kind: str, revision: int, changes: list[Fields]) -> None:
        self._revision = self._upcoming
        if kind in ("changes", "current", "progress"):
            self._upcoming = revision
        if kind == "current" and self._request["current"]:
            self._changes.append(partial(Change, "current", revision))
        if kind == "reset":
            self._changes.append(partial(Change, "reset", revision))
        for change in changes:
            if change["namespace"] is None:
                # Values are read when their turn comes, so that one misfit does not take the others with it.
                self._changes.append(partial(self._change, revision, change))
            elif change["namespace"]["kind"] != "CREATED":
                self._changes.append(partial(Change, "clear", revision))

    def _change(self, revision: int, change: Fields) -> Change[T]:
        if change["topology"] is not None:
            return Change("put", revision, value=self._read(change["topology"]))
        record = next(record for record in change.values() if record is not None)
        now, before = record.pop("now"), record.pop("before")
        [key] = record.values()
        return Change(
            kind="delete" if now is None else "put",
            revision=revision,
            key=key,
            value=None if now is None else self._read(now),
            previous=None if before is None else self._read(before),
        )
