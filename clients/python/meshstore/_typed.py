"""Converts between dataclasses and documents.

Metadata of a field: `name` is its name in the document, and `rest` marks the dict for all members without a field.
"""

from __future__ import annotations

import dataclasses
import functools
import json
import types
import typing
from collections.abc import Mapping
from datetime import date, datetime
from decimal import Decimal
from enum import Enum
from typing import Any, Callable, Literal, NamedTuple, TypeVar, Union
from uuid import UUID

from . import _json
from .errors import Misfit, invalid, wrong_type

T = TypeVar("T")

_UNIONS = (Union, getattr(types, "UnionType", Union))


class _Field(NamedTuple):
    attribute: str
    member: str
    hint: Any
    required: bool
    omit_none: bool
    init: bool


class _Shape(NamedTuple):
    fields: list[_Field]
    rest: str | None


@functools.cache
def shape_of(model: type) -> _Shape:
    """How the fields of a dataclass map to the members of a document."""
    try:
        # With local names given, a field called `date` or `list` does not hide the type.
        hints = typing.get_type_hints(model, localns={model.__name__: model})
    except (NameError, TypeError) as error:
        raise invalid("collection", f"the annotations of {model.__name__} cannot be resolved: {error}") from None
    fields = []
    rest = None
    for field in dataclasses.fields(model):
        if field.metadata.get("rest"):
            rest = field.name
            continue
        fields.append(
            _Field(
                attribute=field.name,
                member=field.metadata.get("name", field.name),
                hint=hints[field.name],
                required=field.default is dataclasses.MISSING and field.default_factory is dataclasses.MISSING,
                omit_none=field.default is None,
                init=field.init,
            )
        )
    return _Shape(fields, rest)


def dumps(model: type, instance: object) -> str:
    if not isinstance(instance, model):
        raise wrong_type("document", model.__name__, instance)
    return dumps_members("document", instance)


def dumps_members(name: str, value: object) -> str:
    """Writes a JSON object in which dataclasses and enums may occur, such as an update of a typed collection."""
    try:
        return _json.dumps_object(name, _to_json_value(value))
    except RecursionError:
        raise invalid(name, "is nested too deeply, or contains itself") from None


def _to_json_value(value: object) -> object:
    if isinstance(value, Enum):
        return value.value
    if isinstance(value, (list, tuple)):
        return [_to_json_value(item) for item in value]
    if isinstance(value, Mapping):
        return {name: _to_json_value(member) for name, member in value.items()}
    if not dataclasses.is_dataclass(value) or isinstance(value, type):
        return value
    model: type = type(value)
    fields, rest = shape_of(model)
    members = {field.member: getattr(value, field.attribute) for field in fields}
    others = getattr(value, rest) if rest else {}
    if not isinstance(others, Mapping):
        raise wrong_type(f"{model.__name__}.{rest}", "a dict", others)
    for name in others.keys() & members.keys():
        raise invalid(f"{model.__name__}.{rest}", f"must not contain {name!r}, which has a field of its own")
    for field in fields:
        if field.omit_none and members[field.member] is None:
            del members[field.member]
    return _to_json_value({**members, **others})


class _Number:
    """A number with all its digits, until its field says whether it is a float or a Decimal."""

    def __init__(self, text: str) -> None:
        self.text = text


class _DecodeError(Exception):
    """A value that does not fit its field."""


def loads(model: type[T], text: str) -> T:
    document = _json.loads(text, parse_float=_Number)
    try:
        instance: T = _read(model, document, model.__name__)
    except _DecodeError as error:
        raise Misfit(f"the document {document.get('_id')!r} does not fit its class: {error}") from None
    return instance


def _read(hint: Any, value: Any, path: str) -> Any:
    origin = typing.get_origin(hint) or hint
    arguments = typing.get_args(hint)
    if origin in _UNIONS:
        return _read_union(arguments, value, path)
    if origin in (list, tuple) and isinstance(value, list):
        item_hint = arguments[0] if arguments and (origin is list or arguments[-1] is ...) else Any
        return origin(_read(item_hint, item, f"{path}[{index}]") for index, item in enumerate(value))
    if origin is dict and isinstance(value, dict):
        item_hint = arguments[1] if arguments else Any
        return {name: _read(item_hint, member, f"{path}.{name}") for name, member in value.items()}
    if isinstance(origin, type) and dataclasses.is_dataclass(origin) and isinstance(value, dict):
        return _read_instance(origin, value, path)
    try:
        return _read_scalar(origin, arguments, value)
    except (ValueError, ArithmeticError):
        expected = f"one of {list(arguments)}" if origin is Literal else origin.__name__
        raise _DecodeError(f"{path} must be {expected}, but is {_untyped(value)!r:.80}") from None


def _read_union(options: tuple[Any, ...], value: object, path: str) -> Any:
    if value is None and type(None) in options:
        return None
    # The type that was written wins, so that a str stays one in `Union[date, str]`.
    stored_type = type(_untyped(value))
    reasons = []
    for option in sorted(options, key=lambda option: option is not stored_type):
        try:
            return _read(option, value, path)
        except _DecodeError as error:
            reasons.append(error)
    raise reasons[0]


def _read_instance(model: type, members: dict[str, Any], path: str) -> object:
    fields, rest = shape_of(model)
    others = dict(members)
    arguments = {}
    for field in fields:
        value = others.pop(field.member, None)
        if field.init and (field.member in members or field.required):
            arguments[field.attribute] = _read(field.hint, value, f"{path}.{field.attribute}")
    if rest:
        arguments[rest] = _untyped(others)
    return model(**arguments)


def _read_scalar(kind: Any, choices: tuple[Any, ...], value: object) -> object:
    if isinstance(value, _Number) and kind in _FROM_NUMBER:
        return _FROM_NUMBER[kind](value.text)
    value = _untyped(value)
    if type(value) is kind:
        return value
    if kind in _FROM_TEXT and isinstance(value, str):
        return _FROM_TEXT[kind](value)
    if kind in (float, Decimal) and type(value) is int:
        return kind(value)
    if kind is str and isinstance(value, (date, UUID)):
        return json.loads(_json.dumps("value", value))
    if isinstance(kind, type) and issubclass(kind, Enum):
        return kind(value)
    if (kind is Literal and value not in choices) or kind in _CHECKED or dataclasses.is_dataclass(kind):
        raise ValueError
    return value


def _parse_integer(text: str) -> int:
    number = float(text)
    if not number.is_integer():
        raise ValueError
    return int(Decimal(text))


_FROM_NUMBER: dict[type, Callable[[str], object]] = {float: float, Decimal: Decimal, int: _parse_integer}
_FROM_TEXT: dict[type, Callable[[str], object]] = {datetime: _json.read_datetime, date: date.fromisoformat, UUID: UUID}
_CHECKED = (str, bool, list, tuple, dict, type(None), *_FROM_NUMBER, *_FROM_TEXT)


def _untyped(value: object) -> object:
    """The value as a collection without a class would return it."""
    if isinstance(value, _Number):
        return _json.number(value.text)
    if isinstance(value, list):
        return [_untyped(item) for item in value]
    if isinstance(value, dict):
        return {name: _untyped(member) for name, member in value.items()}
    return value
