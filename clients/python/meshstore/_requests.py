"""Encodes the arguments that the calls of a collection and bulk writes share."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import Enum
from typing import Any, Union
from uuid import UUID

from . import _json
from ._arguments import as_list
from ._link import Fields
from .errors import invalid, wrong_type

Filter = Mapping[str, Any]
Id = Union[str, UUID, int, Enum]
Projection = Union[Iterable[str], Mapping[str, int]]
"""`["name", "at"]`, `{"name": 1, "_id": 0}` or `{"secret": 0}`."""


def id_text(id: Id) -> str:
    value = id.value if isinstance(id, Enum) else id
    if isinstance(value, bool) or not isinstance(value, (str, UUID, int)):
        raise wrong_type("id", "a str, a UUID or an int", value)
    return str(value)


def document_json(model: type | None, document: object) -> str:
    if model is not None and not isinstance(document, model):
        raise wrong_type("document", model.__name__, document)
    return _json.dumps_object("document", document)


def filter_json(filter: Filter) -> str:
    return _json.dumps_query("filter", filter)


def projection(fields: Projection | None) -> Fields | None:
    if fields is None:
        return None
    if not isinstance(fields, Mapping):
        return {"include": as_list("fields", fields) or ["_id"]}
    for name, shown in fields.items():
        if not isinstance(shown, int):
            raise invalid(f"fields.{name}", "must be 1 to include the field, or 0 to exclude it")
    include = [name for name, shown in fields.items() if shown]
    exclude = [name for name, shown in fields.items() if not shown]
    # Including `_id` alongside exclusions is redundant.
    return {"include": [] if exclude and include == ["_id"] else include, "exclude": exclude}


def update_fields(filter: Filter, update: Mapping[str, Any], *, upsert: bool) -> Fields:
    return {"filter_json": filter_json(filter), "update_json": _json.dumps_query("update", update), "upsert": upsert}
