"""Read results: a value with its version, and an iterator that pages through a list by cursor."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from functools import lru_cache
from operator import itemgetter
from typing import Any, Callable, Generic, TypeVar

from ._arguments import non_negative
from ._link import Fields, Link
from ._modes import Blocking, M, Stream, operation

T = TypeVar("T")

_PAGE_SIZE = 1000
_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
_MILLISECOND = timedelta(milliseconds=1)


@lru_cache(maxsize=16)  # The entries of one transaction have the same timestamps.
def datetime_from_ms(ms: int) -> datetime:
    return _EPOCH + _MILLISECOND * ms


@dataclass(frozen=True, init=False)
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

    def __init__(
        self, key: str, value: T, revision: int, version: int, created_at: datetime, updated_at: datetime
    ) -> None:
        # The constructor that a frozen dataclass generates takes several times as long.
        fields = self.__dict__
        fields["key"] = key
        fields["value"] = value
        fields["revision"] = revision
        fields["version"] = version
        fields["created_at"] = created_at
        fields["updated_at"] = updated_at


def entry_of(key: str, value: T, version: Fields) -> Entry[T]:
    revision = version["mod_revision"] if "mod_revision" in version else version["revision"]
    created_at = datetime_from_ms(version["created_at_ms"])
    return Entry(key, value, revision, version["version"], created_at, datetime_from_ms(version["updated_at_ms"]))


class Pages(Stream[M, T]):
    """An iterator over all items of a list, as of one revision. Pages are fetched lazily."""

    def __init__(
        self,
        link: Link[M],
        method: str,
        request: Fields,
        *,
        items: str | Callable[[Fields], list[Any]],
        read: Callable[[Any], T],
        limit: int | None = None,
        flat: bool = False,
        optional: bool = False,
        sized: bool = True,
        first: Fields | None = None,
    ) -> None:
        """`items` is the field of the response that holds the items, or a function that gets them. `read` converts one item.

        With `flat`, the limit and the cursor are fields of the request, not of its `page`. With `optional`, a list that does not
        exist is empty. `sized` says whether the request has a limit field. `first` holds fields that only the first request has.
        """
        self._mode = link.mode
        self._call = link.call_if_found if optional else link.call
        self._method = method
        self._request = request
        self._items_of = itemgetter(items) if isinstance(items, str) else items
        self._read = read
        self._flat = flat
        self._sized = sized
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

    def __next__(self: Pages[Blocking, T]) -> T:
        # An item of the current page needs no coroutine.
        return self._read(self._items.popleft()) if self._items else super().__next__()

    async def _next(self) -> T | None:
        return self._read(self._items.popleft()) if self._items or await self._fetch() else None

    async def _fetch(self) -> bool:
        """Reads pages until one has items, and returns False at the end of the list."""
        while not self._items and self._cursor is not None and self._remaining > 0:
            page: Fields = {"cursor": self._cursor}
            if self._sized:
                page["limit"] = min(self._remaining, _PAGE_SIZE)
            request = {**self._request, **self._first, **(page if self._flat else {"page": page})}
            response = await self._call(self._method, request)
            if response is None:
                self._cursor = None
                break
            self._items.extend(self._items_of(response))
            self._remaining -= len(self._items)
            self._first = {}
            self._cursor = response["next_cursor"] or None
        return bool(self._items)
