"""Watches as iterators of single changes."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Generator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Callable, Generic, Literal, TypeVar

from . import _native
from ._arguments import Seconds, timeout_ms
from ._link import Fields, Handle, Link
from ._modes import Asyncio, Blocking, M, Scope, Stream, operation
from .errors import Closed, invalid

T = TypeVar("T")

_Kind = Literal["put", "delete", "current", "clear", "reset"]
# The fields of a `Change`, with its values still encoded.
_RawChange = tuple[_Kind, int, str, Any, Any]


@dataclass(frozen=True, init=False)
class Change(Generic[T]):
    """A change to one record, or a stream marker, which has no key.

    `put` and `delete` concern a record. `current`: the current content is complete. `clear`: all records are gone.
    `reset`: deletions were missed; discard any cached records, and read them again.

    `delete` also reports a record that has expired or no longer matches the filter. `clear` also reports a deleted namespace.
    `current` is sent only to a watch with `current=True`.
    """

    kind: _Kind
    revision: int
    key: str = ""
    value: T | None = None
    previous: T | None = None
    """None if the record is new, or its previous value is not known."""

    def __init__(
        self, kind: _Kind, revision: int, key: str = "", value: T | None = None, previous: T | None = None
    ) -> None:
        # The constructor that a frozen dataclass generates takes several times as long.
        fields = self.__dict__
        fields["kind"] = kind
        fields["revision"] = revision
        fields["key"] = key
        fields["value"] = value
        fields["previous"] = previous


def watch_keys(key: str | None, prefix: str | None) -> Fields:
    """The `WatchKeys` for the arguments of a watch."""
    if key is not None and prefix is not None:
        raise invalid("prefix", "cannot be combined with key")
    return {"key": key, "prefix": prefix}


class Watch(Handle[M], Stream[M, Change[T]], Scope[M, "Watch[M, T]"]):
    """A change stream. It delivers each change once and in order, even when nodes fail.

    A blocking watch has started when it is returned. In asyncio it starts with `await`, `async with` or `async for`.
    """

    def __init__(
        self, link: Link[M], target: Fields, read: Callable[[Any], T], *, after: int | None, current: bool
    ) -> None:
        """`read` decodes a value: bytes, the text of JSON, or the fields of a message or of a change of the topology."""
        if current and after is not None:
            raise invalid("after", "cannot be combined with current")
        super().__init__(link)
        self._read = read
        self._request = {**target, "after_revision": after, "current": current or None}
        self._stream: _native.Watch | None = None
        self._closed = False
        self._changes: deque[_RawChange] = deque()
        # The revision to resume after: `_revision` while `_changes` is not empty, and `_next_revision` once it is drained.
        self._revision = self._next_revision = after
        if isinstance(self._mode, Blocking):
            Blocking.run(self._start())

    @property
    def revision(self) -> int | None:
        """All changes up to this revision have been returned; resume with `after=`. None while there is no such revision."""
        return self._revision if self._changes else self._next_revision

    @operation
    async def next(self, timeout: Seconds | None = None) -> Change[T] | None:
        """The next change; None if none comes within `timeout`, or the watch is closed."""
        wait_ms = timeout_ms(timeout)
        if not self._changes:
            await self._receive(wait_ms)
        if self._closed or not self._changes:
            return None
        # Values are decoded only now, so that a `Misfit` in one change does not discard the others.
        kind, revision, key, now, before = self._changes.popleft()
        value = None if now is None else self._read(now)
        return Change(kind, revision, key, value, None if before is None else self._read(before))

    def close(self) -> None:
        """Ends the watch, and every loop over it. Any thread may call it."""
        self._closed = True
        if self._stream is not None:
            # In a forked child, the stream belongs to the parent and stays open.
            with suppress(Closed):
                self._stream.close()

    def __await__(self: Watch[Asyncio, T]) -> Generator[Any, None, Watch[Asyncio, T]]:
        return self._enter().__await__()

    async def _start(self) -> _native.Watch:
        if self._stream is None:
            self._link = self._link.pin()
            started = await self._mode.wait(self._link.connection.watch(self._request))
            self._stream = started
            if self._closed:
                started.close()
            self._link.resources.watches.add(self)
            if not self._request["current"]:
                self._revision = self._next_revision = started.revision
        return self._stream

    async def _enter(self) -> Watch[M, T]:
        await self._start()
        return self

    async def _exit(self, *, failed: bool) -> None:
        self.close()

    async def _next(self) -> Change[T] | None:
        return await Watch.next.coroutine(self)

    async def _receive(self, wait_ms: int) -> None:
        """Waits until there is a change, the watch is closed, or the time is over."""
        stream = await self._start()
        deadline = time.monotonic() + wait_ms / 1000
        has_waited = False
        while not self._closed and not self._changes:
            if event := stream.take():
                self._unpack(*event)
                continue
            left_ms = round((deadline - time.monotonic()) * 1000)
            if has_waited and left_ms <= 0:
                break
            await self._mode.wait(stream.ready(max(left_ms, 0)))
            has_waited = True

    def _unpack(self, kind: str, revision: int, changes: list[_RawChange]) -> None:
        self._revision = self._next_revision
        if kind in ("changes", "current", "progress"):
            self._next_revision = revision
        if kind == "current" and self._request["current"]:
            self._changes.append(("current", revision, "", None, None))
        if kind == "reset":
            self._changes.append(("reset", revision, "", None, None))
        self._changes.extend(changes)
