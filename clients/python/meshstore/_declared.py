"""Converts values to the types that their schema declares, regardless of which client wrote them.

A node lists the declared fields in the `typed_fields` of its responses. A value that predates the schema and does not have the
declared type is left unchanged.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from typing import Any, Callable
from uuid import UUID

from . import _json
from ._link import Fields

_DATE = re.compile(r"\d{4}-\d\d-\d\d")
_UUID = re.compile(r"[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}")


@dataclass
class Number:
    """A full-precision number, held until a model field determines its type."""

    text: str
    is_declared_decimal: bool = False


@dataclass
class Text:
    """A string that encodes a value of another type, held until a model field determines which of the two to use."""

    text: str
    value: object


def loads(text: str, typed_fields: Sequence[Fields]) -> Any:
    """Reads JSON as dicts and lists."""
    if any(field["type"] == "decimal" for field in typed_fields):
        return resolve(parse(text, typed_fields))
    # Only decimals need the exact digits of numbers, which costs a traversal of the whole value.
    return _convert_fields(_json.loads(text), typed_fields, _from_text)


def parse(text: str, typed_fields: Sequence[Fields]) -> Any:
    """Parses JSON for a model. Values whose type depends on the model's field are returned as `Number` or `Text`."""
    return _convert_fields(_json.loads(text, parse_float=Number), typed_fields, _with_choice)


def resolve(value: object) -> object:
    """Resolves the types that `parse` left open, as for a collection without a model."""
    if isinstance(value, Number):
        return Decimal(value.text) if value.is_declared_decimal else _json.number(value.text)
    if isinstance(value, Text):
        return value.value
    if isinstance(value, list):
        return [resolve(item) for item in value]
    if isinstance(value, dict):
        return {name: resolve(member) for name, member in value.items()}
    return value


def _convert_fields(value: object, typed_fields: Sequence[Fields], convert: Callable[[object, str], object]) -> object:
    def convert_at(value: object, path: list[str], declared: str) -> object:
        if isinstance(value, list):
            return [convert_at(item, path, declared) for item in value]
        if not path:
            return convert(value, declared)
        if isinstance(value, dict) and path[0] in value:
            value[path[0]] = convert_at(value[path[0]], path[1:], declared)
        return value

    for field in typed_fields:
        value = convert_at(value, field["path"], field["type"])
    return value


def _with_choice(value: object, declared: str) -> object:
    if isinstance(value, str):
        return Text(value, _from_text(value, declared))
    if declared == "decimal" and isinstance(value, Number):
        return Number(value.text, is_declared_decimal=True)
    if declared == "decimal" and type(value) is int:
        return Number(str(value), is_declared_decimal=True)
    return value


def _from_text(value: object, declared: str) -> object:
    if not isinstance(value, str):
        return value
    try:
        if declared == "datetime":
            return _json.read_datetime(value)
        # Match the pattern first: the date and UUID parsers also accept forms that a schema rejects.
        if declared == "date" and _DATE.fullmatch(value):
            return date.fromisoformat(value)
        return UUID(value) if declared == "uuid" and _UUID.fullmatch(value) else value
    except ValueError:
        return value
