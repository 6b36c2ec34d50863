"""Turns the instances of pydantic 2 models into JSON values. The package works without pydantic, and never imports it itself."""

from __future__ import annotations

import dataclasses
import sys
from collections.abc import Collection, Mapping
from datetime import date
from decimal import Decimal
from enum import Enum
from math import isfinite
from typing import Any
from uuid import UUID

from .errors import UnsupportedType, invalid

_MASKED_SECRET = "*" * 10


def is_model(kind: object) -> bool:
    return isinstance(kind, type) and hasattr(kind, "__pydantic_root_model__")


def member_name(model: Any, attribute: str) -> str | None:
    """The stored name of a field: its validation name, not its serialization alias. None if it has only alias paths."""
    alias = model.model_fields[attribute].validation_alias
    config = model.model_config
    if alias is None or config.get("validate_by_alias") is False:
        return attribute
    for choice in getattr(alias, "choices", [alias]):
        if isinstance(choice, str):
            return choice
    return attribute if config.get("validate_by_name") or config.get("populate_by_name") else None


def dump(instance: Any) -> object:
    """Dumps a model in JSON mode, but leaves times, UUIDs and decimals unconverted, so that they keep their types."""
    path = type(instance).__name__
    try:
        dumped = instance.model_dump(mode="json", by_alias=True, round_trip=True)
    except (ValueError, TypeError) as error:
        raise invalid(path, f"pydantic cannot write it as JSON: {error}") from error
    return _restore(instance, dumped, path)


def _restore(original: Any, dumped: object, path: str) -> object:
    """Walks a value and its dump in parallel to restore the original types. The output of custom serializers is kept."""
    if is_model(type(original)) and original.__pydantic_root_model__:
        return _restore(original.root, dumped, path)
    if isinstance(original, Enum):
        return _restore(original.value, dumped, path)
    if isinstance(dumped, dict):
        return _restore_object(original, dumped, path)
    if isinstance(dumped, list) and isinstance(original, Collection) and len(original) == len(dumped):
        return [_restore(item, dumped[index], f"{path}[{index}]") for index, item in enumerate(original)]
    if isinstance(original, (date, Decimal, UUID)):
        return original if dumped == sys.modules["pydantic_core"].to_jsonable_python(original) else dumped
    if dumped is None and isinstance(original, float) and not isfinite(original):
        raise invalid(path, f"JSON has no {original}")
    if dumped == _MASKED_SECRET and hasattr(original, "get_secret_value"):
        raise invalid(path, "would be stored as stars; give it a field_serializer, or exclude it", UnsupportedType)
    return dumped


def _restore_object(original: Any, dumped: dict[str, object], path: str) -> dict[str, object]:
    if is_model(type(original)):
        return _restore_model(original, dumped, path)
    members: Mapping[Any, object] = {}
    if dataclasses.is_dataclass(original):
        members = {field.name: getattr(original, field.name) for field in dataclasses.fields(original)}
    elif isinstance(original, Mapping):
        # The dump has the keys in the same order, but converted to strings.
        members = {**dict(zip(dumped, original.values())), **original}
    return {name: _restore(members.get(name), value, f"{path}.{name}") for name, value in dumped.items()}


def _restore_model(instance: Any, dumped: dict[str, object], path: str) -> dict[str, object]:
    others = dict(dumped)
    members = {}
    for attribute, field in type(instance).model_fields.items():
        dumped_name = field.serialization_alias or attribute
        if dumped_name not in others:
            continue
        value = _restore(getattr(instance, attribute), others.pop(dumped_name), f"{path}.{attribute}")
        if value is None and field.default is None:
            continue
        name = member_name(type(instance), attribute)
        if name is None:
            rule = "has only an AliasPath, so it would not be read back; set populate_by_name, or exclude it"
            raise invalid(f"{path}.{attribute}", rule, UnsupportedType)
        members[name] = value
    return {**members, **_restore_object(instance.model_extra, others, path)}
