"""Checks and converts the kinds of arguments that several parts of the API take."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from datetime import timedelta
from typing import TYPE_CHECKING, TypeVar, Union

from .errors import invalid, wrong_type

if TYPE_CHECKING:
    from ._link import Fields

T = TypeVar("T")

Seconds = Union[float, timedelta]
Direction = Union[str, int]
Sort = Union[str, Sequence[Union[str, tuple[str, Direction]]], Mapping[str, Direction]]
"""`"-at"`, `["name", "-at"]`, `[("name", 1), ("at", -1)]` or `{"name": "asc", "at": "desc"}`."""

FOREVER_MS = 2**40
_MAX_MICROSECONDS = 2**32 - 1
_DESCENDING = {"asc": False, "ascending": False, 1: False, "desc": True, "descending": True, -1: True}


def milliseconds(name: str, time: Seconds) -> int:
    """A duration in milliseconds. A positive duration is never rounded to 0, since zero often means "the default"."""
    seconds = _seconds(name, time)
    return max(round(min(seconds * 1000, FOREVER_MS)), 1) if seconds else 0


def microseconds(name: str, time: Seconds) -> int:
    """A duration in microseconds, which must fit into 32 bits."""
    seconds = _seconds(name, time)
    if seconds > _MAX_MICROSECONDS / 1e6:
        raise invalid(name, f"must be at most {_MAX_MICROSECONDS // 10**6} seconds")
    return round(seconds * 1e6)


def _seconds(name: str, time: Seconds) -> float:
    seconds = time.total_seconds() if isinstance(time, timedelta) else time
    if isinstance(seconds, bool) or not isinstance(seconds, (int, float)):
        raise wrong_type(name, "seconds or a timedelta", time)
    if not seconds >= 0:
        raise invalid(name, "must be 0 seconds or more")
    return seconds


def positive_milliseconds(name: str, time: Seconds | None) -> int:
    """A positive duration in milliseconds, or 0 for None."""
    if time is None:
        return 0
    ms = milliseconds(name, time)
    if ms == 0:
        raise invalid(name, "must be more than 0 seconds")
    return ms


def timeout_ms(timeout: Seconds | None) -> int:
    """How many milliseconds to wait; None means forever."""
    return FOREVER_MS if timeout is None else milliseconds("timeout", timeout)


def non_negative(name: str, number: int) -> int:
    if isinstance(number, bool) or not isinstance(number, int):
        raise wrong_type(name, "an int", number)
    if number < 0:
        raise invalid(name, "must be 0 or more")
    return number


def flag(name: str, value: bool) -> bool:
    if not isinstance(value, bool):
        raise wrong_type(name, "a bool", value)
    return value


def text(name: str, value: str) -> str:
    """A required str. In a request None would mean an absent field, which often selects everything."""
    if not isinstance(value, str):
        raise wrong_type(name, "a str", value)
    return value


def non_empty(name: str, value: str) -> str:
    if not text(name, value):
        raise invalid(name, "must not be empty")
    return value


def data(name: str, value: object) -> bytes:
    """Bytes, or a str in UTF-8."""
    if isinstance(value, (bytes, bytearray, memoryview)):
        return bytes(value)
    if not isinstance(value, str):
        raise wrong_type(name, "bytes or a str", value)
    try:
        return value.encode()
    except UnicodeEncodeError:
        raise invalid(name, "must be Unicode without lone surrogates") from None


def as_list(name: str, items: Iterable[T]) -> list[T]:
    """The items of a collection. A str or a mapping is refused, since iterating over its characters or keys is a mistake."""
    if isinstance(items, (str, bytes, Mapping)) or not isinstance(items, Iterable):
        raise wrong_type(name, "a list", items)
    return list(items)


def sort_fields(sort: Sort | None) -> list[Fields]:
    if sort is None:
        return []
    if isinstance(sort, str):
        return [_sort_field(sort)]
    return [_sort_field(key) for key in (sort.items() if isinstance(sort, Mapping) else as_list("sort", sort))]


def _sort_field(key: object) -> Fields:
    if isinstance(key, str):
        return {"field": key.removeprefix("-"), "descending": key.startswith("-")}
    if not isinstance(key, (tuple, list)) or len(key) != 2:
        raise wrong_type("sort", "a list of names, or of pairs of a name and a direction", key)
    name, direction = key
    if not isinstance(direction, (str, int)) or direction not in _DESCENDING:
        raise invalid(f"sort.{name}", 'must be "asc", "desc", 1 or -1')
    return {"field": text("sort", name), "descending": _DESCENDING[direction]}
