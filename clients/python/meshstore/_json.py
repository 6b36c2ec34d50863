r"""JSON in which `datetime`, `date`, `UUID` and `Decimal` keep their types.

They are stored as the plain strings and numbers that schemas, filters, indexes and other languages expect. Their type is encoded
in their JSON representation, which nodes keep byte for byte, and which makes no difference to a JSON parser:

    "2026\u002d01-31T12:00:00.000000Z"   "2026\u002d01-31"   "123e4567\u002de89b-..."   the first hyphen is escaped
    19.90E-0                                                                            the exponent is -0

No encoder writes a str or a float like that, so a str that looks like a date stays a str.
"""

from __future__ import annotations

import functools
import json
import math
import re
import sys
from collections.abc import Mapping
from datetime import date, datetime, timezone
from decimal import Decimal
from enum import Enum
from json.encoder import encode_basestring
from typing import Any, Callable
from uuid import UUID

from . import _models
from .errors import InvalidArgument, UnsupportedType, invalid, wrong_type

_HYPHEN = r"\u002d"
_EXPONENT = "E-0"
_MAX_DIGITS = 1000
# A float keeps every number of 15 significant digits, some of 16 or 17, and never needs more.
_SAFE_FLOAT_DIGITS = 15
_MAX_FLOAT_DIGITS = 17
_PATTERN_OPTIONS = {re.IGNORECASE: "i", re.MULTILINE: "m", re.DOTALL: "s", re.VERBOSE: "x"}
_STORABLE = (
    "dict, list, tuple, str, int, float, bool, None, datetime, date, Decimal, UUID, Enum, a dataclass or a model"
)
# The end of a marked string that is not a key. The pattern begins at the escaped hyphen, since a literal is found much faster,
# and looks back for the opening quote. A quote after a backslash never begins a string, and no digit follows one that ends a
# string.
_MARKED = re.compile(
    r'\\u002[dD](?:(?<=(?<!\\)"[0-9a-f]{4}.{6})|(?<=(?<!\\)"[0-9a-f]{8}.{6}))([0-9a-fTZ:.-]{5,27})"(?!\s*:)'
)
_TIME = re.compile(r"(\d{4}-\d\d-\d\d)[Tt ](\d\d:\d\d:\d\d)(?:\.(\d+))?(?:[Zz]|([+-]\d\d:\d\d))")


class _EncodeError(Exception):
    """A value that cannot be encoded. Each enclosing container prepends its key or index to `path`."""

    def __init__(self, rule: str, kind: type[InvalidArgument] = InvalidArgument) -> None:
        self.rule = rule
        self.kind = kind
        self.path = ""


def dumps(name: str, value: object) -> str:
    """Writes a value as JSON. An error gives the path of the offending part, starting with `name`."""
    try:
        return _write(value)
    except _EncodeError as error:
        raise invalid(name + error.path, error.rule, error.kind) from None
    except RecursionError:
        raise invalid(name, "is nested too deeply, or contains itself") from None


def dumps_object(name: str, value: object) -> str:
    """Like `dumps`, for a value that must be a JSON object."""
    if not isinstance(value, Mapping) and not _models.is_model(type(value)):
        raise wrong_type(name, "a dict", value)
    return dumps(name, value)


def dumps_query(name: str, query: object) -> str:
    """Like `dumps_object`, for a filter or an update, which may hold compiled patterns."""
    return dumps_object(name, _extended(name, query))


def dumps_pipeline(stages: list[object]) -> str:
    return dumps("pipeline", _extended("pipeline", stages))


def _extended(name: str, query: object) -> object:
    try:
        return _with_extended_json(name, query, in_query=name == "filter")
    except RecursionError:
        raise invalid(name, "is nested too deeply, or contains itself") from None


def _with_extended_json(name: str, value: object, *, in_query: bool) -> object:
    """Converts compiled patterns to Extended JSON. In a query it also converts datetimes, so the node compares them as times."""
    if isinstance(value, Mapping):
        # `$pull` is the only update operator that contains filters.
        return {
            key: member
            if key == "$date" or (name == "update" and key != "$pull")
            else _with_extended_json(f"{name}.{key}", member, in_query=in_query or key == "$match")
            for key, member in value.items()
        }
    if isinstance(value, (list, tuple)):
        return [_with_extended_json(name, item, in_query=in_query) for item in value]
    if in_query and isinstance(value, datetime) and value.utcoffset() is not None:
        return {"$date": value}
    if not isinstance(value, re.Pattern):
        return value
    if not isinstance(value.pattern, str) or value.flags & re.ASCII:
        raise invalid(name, "a pattern must be a str, without the flag re.ASCII: the store always matches Unicode")
    options = "".join(option for flag, option in _PATTERN_OPTIONS.items() if value.flags & flag)
    return {"$regularExpression": {"pattern": value.pattern, "options": options}}


def _write(value: Any) -> str:
    write = _WRITERS.get(type(value))
    if write is not None:
        return write(value)
    if isinstance(value, Enum):
        return _write(value.value)
    for kind, write in _WRITERS.items():
        if isinstance(value, kind):
            return write(value)
    if _models.is_model(type(value)):
        return _write(_models.dump(value))
    raise _EncodeError(f"JSON has no {type(value).__name__}; use {_STORABLE}", UnsupportedType)


def _object(members: Mapping[object, object]) -> str:
    parts = []
    for key, value in members.items():
        name = key if type(key) is str else _member_name(key)
        try:
            parts.append(f"{encode_basestring(name)}:{_write(value)}")
        except _EncodeError as error:
            error.path = f".{name}{error.path}"
            raise
    return "{" + ",".join(parts) + "}"


def _member_name(key: object) -> str:
    name = key.value if isinstance(key, Enum) else key
    if not isinstance(name, str):
        raise _EncodeError(f"keys must be str, not {type(name).__name__}", UnsupportedType)
    return name


def _array(items: list[object]) -> str:
    parts: list[str] = []
    try:
        for item in items:
            parts.append(_write(item))
    except _EncodeError as error:
        error.path = f"[{len(parts)}]{error.path}"
        raise
    return "[" + ",".join(parts) + "]"


def _integer(number: int) -> str:
    if number.bit_length() > 3 * _MAX_DIGITS:
        raise _EncodeError(f"an int must have at most {3 * _MAX_DIGITS} bits")
    return int.__repr__(number)


def _float(number: float) -> str:
    if not math.isfinite(number):
        raise _EncodeError(f"JSON has no {number}")
    return float.__repr__(number)


def _decimal(number: Decimal) -> str:
    if not number.is_finite():
        raise _EncodeError(f"JSON has no {number}")
    if abs(number.adjusted()) > _MAX_DIGITS:
        raise _EncodeError(f"a Decimal must have an exponent from -{_MAX_DIGITS} to {_MAX_DIGITS}")
    return f"{number:f}{_EXPONENT}"


def _datetime(time: datetime) -> str:
    if time.utcoffset() is None:
        raise _EncodeError(
            "a naive datetime is no point in time, since its zone is unknown; "
            "use datetime.now(timezone.utc), or set tzinfo"
        )
    try:
        in_utc = time.astimezone(timezone.utc).replace(tzinfo=None)
    except OverflowError:
        raise _EncodeError("a datetime must be in the years 1 to 9999 in UTC") from None
    # A fixed time zone and length make timestamps sort correctly as strings.
    return _write_marked(in_utc.isoformat(timespec="microseconds") + "Z")


def _write_marked(text: str) -> str:
    return '"' + text.replace("-", _HYPHEN, 1) + '"'


# Subclasses must precede their base classes, since the first `isinstance` match wins.
_WRITERS: dict[type, Callable[[Any], str]] = {
    str: encode_basestring,
    bool: lambda value: "true" if value else "false",
    int: _integer,
    float: _float,
    type(None): lambda _: "null",
    dict: _object,
    Mapping: _object,
    list: _array,
    tuple: _array,
    datetime: _datetime,
    date: lambda day: _write_marked(day.isoformat()),
    Decimal: _decimal,
    UUID: lambda uuid: _write_marked(str(uuid)),
}


def loads(text: str, parse_float: Callable[[str], object] | None = None) -> Any:
    """Reads JSON. `parse_float` replaces the choice between float and Decimal."""
    *parts, end = _MARKED.split(text)
    if not parts:
        return _decoder(parse_float or number).decode(text)
    # The parser does not expose escapes, so each marked string is replaced by NaN, which JSON cannot contain otherwise.
    unmarked = []
    marked = []
    for part, after_hyphen in zip(parts[::2], parts[1::2]):
        before, _, before_hyphen = part.rpartition('"')
        unmarked.append(before)
        marked.append(_parse_marked(f"{before_hyphen}-{after_hyphen}"))
    next_marked = functools.partial(next, iter(marked))
    return json.loads("NaN".join([*unmarked, end]), parse_float=parse_float or number, parse_constant=next_marked)


@functools.cache
def _decoder(parse_float: Callable[[str], object]) -> json.JSONDecoder:
    return json.JSONDecoder(parse_float=parse_float)


def number(text: str) -> float | Decimal:
    """Reads a number with a fraction or an exponent as the type that was written. One that a float would change is a Decimal."""
    if text.endswith(_EXPONENT):
        return Decimal(text)
    rounded = float(text)
    if len(text) <= _SAFE_FLOAT_DIGITS or repr(rounded) == text:
        return rounded
    exact = Decimal(text)
    fits = len(exact.as_tuple().digits) <= _MAX_FLOAT_DIGITS and Decimal(repr(rounded)) == exact
    return rounded if fits else exact


def _parse_marked(text: str) -> object:
    try:
        if len(text) == len("2026-01-31"):
            return date.fromisoformat(text)
        return _read_marked_datetime(text) if text.endswith("Z") else UUID(text)
    except ValueError:
        return text


def read_datetime(text: str) -> datetime:
    """Reads every form of RFC 3339, which `fromisoformat` does only from Python 3.11 on."""
    parts = _TIME.fullmatch(text)
    if parts is None:
        raise ValueError("not a time with its zone")
    day, time, fraction, offset = parts.groups("")
    return datetime.fromisoformat(f"{day}T{time}.{fraction[:6]:0<6}{offset or '+00:00'}")


# From Python 3.11 on, the faster `fromisoformat` reads what the clients write.
_read_marked_datetime = datetime.fromisoformat if sys.version_info >= (3, 11) else read_datetime
