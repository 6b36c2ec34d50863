"""Read results: a value with its version, and an iterator that pages through a list by cursor."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from typing import Any, Callable, Generic, TypeVar

from ._arguments import non_negative
from ._link import Fields, Link
from ._modes import M, Stream, operation

T = TypeVar("T")

_PAGE_SIZE = 1000
_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)


def datetime_from_ms(ms: int) -> datetime:
    return _EPOCH + timedelta(milliseconds=ms)


@dataclass(frozen=True)
class Entry(Generic[T]):
    """A stored value, and when it was written."""

    key: str
    value: T
    revision: int
    """The revision that last wrote it. Pass it as `if_revision` to write only if nobody else has written since."""
    version: int
    """Starts at 1 and is incremented by each subsequent write."""
    created_at: datetime
    updated_at: datetime


def entry_of(key: str, value: T, version: Fields) -> Entry[T]:
    return Entry(
        key=key,
        value=value,
        revision=version["mod_revision"] if "mod_revision" in version else version["revision"],
        version=version["version"],
        created_at=datetime_from_ms(version["created_at_ms"]),
        updated_at=datetime_from_ms(version["updated_at_ms"]),
    )


class Pages(Stream[M, T]):
    """An iterator over all items of a list, as of one revision. Pages are fetched lazily."""

    def __init__(
        self,
        link: Link[M],
        method: str,
        request: Fields,
        *,
        items: str,
        read: Callable[[Any], T],
        limit: int | None = None,
        flat: bool = False,
        optional: bool = False,
        sized: bool = True,
        first: Fields | None = None,
        on_page: Callable[[Fields], None] | None = None,
    ) -> None:
        """`items` is the field of the response that holds the items, and `read` converts one item.

        With `flat`, the limit and the cursor are fields of the request, not of its `page`. With `optional`, a list that does not
        exist is empty. `sized` says whether the request has a limit field. `first` holds fields that are sent only for the first
        page. `on_page` is called with each response before its items are read.
        """
        self._mode = link.mode
        self._call = link.call_if_found if optional else link.call
        self._method = method
        self._request = request
        self._field = items
        self._read = read
        self._flat = flat
        self._sized = sized
        self._on_page = on_page
        self._remaining = float("inf") if limit is None else non_negative("limit", limit)
        self._first = first or {}
        self._cursor: str | None = ""
        self._items: deque[object] = deque()

    @operation
    async def to_list(self) -> list[T]:
        """All remaining items."""
        found: list[T] = []
        while self._items or await self._fetch():
            found.append(self._read(self._items.popleft()))
        return found

    async def _next(self) -> T | None:
        return self._read(self._items.popleft()) if self._items or await self._fetch() else None

    async def _fetch(self) -> bool:
        """Reads pages until one has items, and returns False at the end of the list."""
        while not self._items and self._cursor is not None and self._remaining > 0:
            page: Fields = {"cursor": self._cursor}
            if self._sized:
                page["limit"] = min(self._remaining, _PAGE_SIZE)
            request = {**self._request, **self._first, **(page if self._flat else {"page": page})}
            response = await self._call(self._method, request) or {self._field: [], "next_cursor": ""}
            if self._on_page is not None:
                self._on_page(response)
            self._items.extend(response[self._field])
            self._remaining -= len(self._items)
            self._first = {}
            self._cursor = response["next_cursor"] or None
        return bool(self._items)
