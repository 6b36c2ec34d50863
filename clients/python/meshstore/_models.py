"""Maps document models (dataclasses and pydantic models) and their instances to document members.

Two keys of a dataclass field's metadata are used: `name` is the field's name in the document, and `rest` marks the dict that
collects all members without a field.
"""

from __future__ import annotations

import dataclasses
import functools
import typing
from collections.abc import Mapping
from typing import Any, NamedTuple

from . import _pydantic
from .errors import invalid, wrong_type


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
        # Passing `localns` keeps a field called `date` or `list` from shadowing the type of that name.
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


def is_model(kind: object) -> bool:
    return (isinstance(kind, type) and dataclasses.is_dataclass(kind)) or _pydantic.is_model(kind)


def dump(value: object) -> object:
    """Converts a model instance to the value that is stored. The result may contain nested instances."""
    model: type = type(value)
    if _pydantic.is_model(model):
        return _pydantic.dump(value)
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
    return {**members, **others}
