"""Reads documents as dicts, or as instances of a dataclass or a pydantic model."""

from __future__ import annotations

import dataclasses
import functools
import json
import re
import sys
import types
import typing
from collections.abc import Iterable, Sequence
from contextlib import suppress
from datetime import date, datetime
from decimal import Decimal
from enum import Enum, EnumMeta
from typing import Annotated, Any, Callable, Generic, Literal, TypeVar, Union
from uuid import UUID

from . import _declared, _json, _native, _pydantic
from ._declared import Number, Text, resolve
from ._link import Fields
from ._models import shape_of
from .errors import Error, Misfit

T = TypeVar("T")

_INTEGER = re.compile(r"0|-?[1-9][0-9]*")
_UNIONS = (Union, getattr(types, "UnionType", Union))


class Decoder(Generic[T]):
    """Reads the documents or values in the responses to one request."""

    def __init__(self, model: type[T] | None, typed_fields: Sequence[Fields] = ()) -> None:
        self._model = model
        self._typed_fields = typed_fields

    def use_types_of(self, response: Fields) -> None:
        self._typed_fields = response["typed_fields"]

    def loads(self, text: str) -> T:
        return self.read(self._parse(text))

    def found_documents(self, page: Fields) -> list[Any]:
        """The documents in a page of a find, for `read`."""
        return self._parse_page(page, [document["json"] for document in page["documents"]])

    def aggregated_documents(self, page: Fields) -> list[Any]:
        """The documents in a page of an aggregation, for `read`."""
        return self._parse_page(page, page["documents_json"])

    def read(self, document: Any) -> T:
        if self._model is None:
            return typing.cast("T", document)
        try:
            return typing.cast("T", _read(self._model, document, self._model.__name__))
        except _DecodeError as error:
            id = resolve(document.get("_id"))
            raise Misfit(f"the document {id!r} does not fit its class: {error}") from error.__cause__

    def write_back(self, stored: str, replacement: str) -> str:
        """The text to store. It keeps the fields that the model lacks, and the text of unchanged values."""
        return _native.write_back(stored, replacement, self._round_trip)

    def _parse_page(self, page: Fields, texts: list[str]) -> list[Any]:
        """Parses the documents as one text, which is much faster than one by one."""
        self.use_types_of(page)
        return list(self._parse(f"[{','.join(texts)}]"))

    def _parse(self, text: str) -> Any:
        return (_declared.loads if self._model is None else _declared.parse)(text, self._typed_fields)

    def _round_trip(self, text: str) -> str | None:
        try:
            return _json.dumps("document", self.loads(text))
        except (Error, ValueError, TypeError):
            # The last two are how a dataclass rejects its arguments in `__post_init__`.
            return None


class _DecodeError(Exception):
    """A value that does not fit its field."""


def _read(hint: Any, value: Any, path: str) -> Any:
    origin = typing.get_origin(hint) or hint
    arguments = typing.get_args(hint)
    if origin in _UNIONS:
        return _read_union(arguments, value, path)
    if _pydantic.is_model(origin):
        return _validate(origin, value, path)
    if origin in (list, tuple) and isinstance(value, list):
        item_hint = arguments[0] if arguments and (origin is list or arguments[-1] is ...) else Any
        return origin(_read(item_hint, item, f"{path}[{index}]") for index, item in enumerate(value))
    if origin is dict and isinstance(value, dict):
        key_hint, item_hint = arguments or (Any, Any)
        return {_read_key(key_hint, name): _read(item_hint, member, f"{path}.{name}") for name, member in value.items()}
    if isinstance(origin, type) and dataclasses.is_dataclass(origin) and isinstance(value, dict):
        return _read_instance(origin, value, path)
    if origin not in (*_CHECKED, Any, Literal) and not isinstance(origin, EnumMeta):
        # A `NewType`, `TypedDict` or `Mapping` is not checked, but a `str` in it still takes precedence over the schema.
        value = _prepare([hint], value, _choose_text)
    try:
        return _read_scalar(origin, arguments, value)
    except (ValueError, ArithmeticError):
        expected = f"one of {list(arguments)}" if origin is Literal else origin.__name__
        raise _DecodeError(f"{path} must be {expected}, but is {resolve(value)!r:.80}") from None


def _read_key(hint: Any, name: str) -> object:
    """Keys are not checked: one that is not in its enum stays a str."""
    if isinstance(hint, EnumMeta):
        with suppress(ValueError):
            return hint(name)
    return name


def _read_union(options: tuple[Any, ...], value: object, path: str) -> Any:
    if value is None and type(None) in options:
        return None
    # The type that was written wins, so that a str stays one in `Union[date, str]`.
    stored_type = type(resolve(value))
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
        if field.member == "_id":
            value = _read_id(field.hint, value)
        if field.init and (field.member in members or field.required):
            arguments[field.attribute] = _read(field.hint, value, f"{path}.{field.attribute}")
    if rest:
        arguments[rest] = resolve(others)
    return model(**arguments)


def _read_id(hint: Any, id: object) -> object:
    """Converts an id back to an int if the field is one: a node stores a numeric id as a string of digits."""
    if _options(hint) == [int] and isinstance(id, str) and _INTEGER.fullmatch(id):
        return int(id)
    return id


def _read_scalar(kind: Any, choices: tuple[Any, ...], value: object) -> object:
    if isinstance(value, Number) and kind in _FROM_NUMBER:
        return _FROM_NUMBER[kind](value.text)
    if isinstance(value, Text) and (kind in (str, Literal) or isinstance(kind, EnumMeta)):
        with suppress(ValueError):
            return _read_scalar(kind, choices, value.text)
    if isinstance(value, Number) and (kind is Literal or isinstance(kind, EnumMeta)):
        with suppress(ValueError):
            return _read_scalar(kind, choices, _json.loads(value.text))
        with suppress(ValueError):
            return _read_scalar(kind, choices, float(value.text))
    value = resolve(value)
    if type(value) is kind:
        return value
    if kind in _FROM_TEXT and isinstance(value, str):
        return _FROM_TEXT[kind](value)
    if kind in (float, Decimal) and type(value) is int:
        return kind(value)
    if kind is str and isinstance(value, (date, UUID)):
        return _as_written(value)
    if isinstance(kind, type) and issubclass(kind, Enum):
        return kind(value)
    if kind is Literal:
        value = _enum_choice(choices, value)
        if value not in choices:
            raise ValueError
    if kind in _CHECKED or dataclasses.is_dataclass(kind):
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


def _enum_choice(choices: Iterable[object], value: object) -> object:
    """The member of an enum among the choices that is stored as this value, or else the value."""
    return next((choice for choice in choices if isinstance(choice, Enum) and choice.value == value), value)


def _as_written(value: object) -> object:
    """The string for a time, a date or a UUID."""
    return value.text if isinstance(value, Text) else json.loads(_json.dumps("value", value))


def _validate(model: Any, value: object, path: str) -> object:
    """Builds an instance of a pydantic model. Validation is never strict, since JSON has no enums, tuples or sets."""
    prepared = _prepare([model], value, _choose_for_pydantic)
    if isinstance(prepared, dict) and model.model_config.get("extra") == "forbid":
        for added_by_store in {"_id", "_related"} - _member_hints(model).keys():
            prepared.pop(added_by_store, None)
    try:
        return model.model_validate(prepared, strict=False)
    except sys.modules["pydantic_core"].ValidationError as error:
        reasons = (".".join([path, *map(str, each["loc"])]) + f": {each['msg']}" for each in error.errors())
        raise _DecodeError("; ".join(reasons)) from error


def _prepare(hints: list[Any], value: object, choose: Callable[[list[Any], object], object]) -> object:
    """Walks a value and its type hints. `choose` gets each scalar with its candidate types, and picks its representation."""
    options = [option for hint in hints for option in _options(hint)]
    if isinstance(value, list):
        item_hints = [argument for option in options for argument in typing.get_args(option)]
        return [_prepare(item_hints, item, choose) for item in value]
    if isinstance(value, dict):
        classes = [_member_hints(option) for option in options if isinstance(option, type)]
        value_hints = [argument for option in options for argument in typing.get_args(option)[1:]]
        return {
            name: _prepare([members[name] for members in classes if name in members] or value_hints, member, choose)
            for name, member in value.items()
        }
    return choose(options, value)


def _choose_text(options: list[Any], value: object) -> object:
    return value.text if isinstance(value, Text) and str in options and type(value.value) not in options else value


def _choose_for_pydantic(options: list[Any], value: object) -> object:
    """Picks the representation of a value that pydantic can convert losslessly to one of the types."""
    resolved = resolve(value)
    if not options or any(kind in options for kind in (Any, object, type(resolved))):
        return resolved
    for option in options:
        if typing.get_origin(option) is Literal:
            choice = _enum_choice(typing.get_args(option), resolved)
            if choice is not resolved:
                return choice
        elif isinstance(option, EnumMeta) and _enum_choice(option, resolved) is not resolved:
            return resolved
    if isinstance(value, Number):
        return Decimal(value.text) if Decimal in options or int in options else float(value.text)
    return _as_written(value) if isinstance(value, (Text, date, UUID)) else value


def _options(hint: Any) -> list[Any]:
    """The types that a hint allows, with unions, annotations, root models and aliases unwrapped."""
    origin = typing.get_origin(hint)
    if origin in _UNIONS:
        return [option for part in typing.get_args(hint) if part is not type(None) for option in _options(part)]
    if origin is Annotated:
        return _options(typing.get_args(hint)[0])
    if _pydantic.is_model(hint) and hint.__pydantic_root_model__:
        return _options(hint.model_fields["root"].annotation)
    # The underlying type of a `NewType` or a `type` statement.
    aliased = getattr(hint, "__supertype__", None) or getattr(hint, "__value__", None)
    return [hint] if aliased is None else _options(aliased)


@functools.cache
def _member_hints(kind: Any) -> dict[str, Any]:
    """The type hints of a model, or of a dataclass or TypedDict nested in one, keyed by stored name."""
    if _pydantic.is_model(kind):
        kind.model_rebuild(raise_errors=False)  # Resolves the names of classes that were defined after it.
        return {
            _pydantic.member_name(kind, name) or name: field.annotation for name, field in kind.model_fields.items()
        }
    try:
        return typing.get_type_hints(kind)
    except (NameError, TypeError):
        return {}
