"""The key-value API: values by key, in namespaces."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import nullcontext
from decimal import Decimal
from typing import Any

from . import _json
from ._arguments import Seconds, Sort, as_list, positive_milliseconds, sort_fields, text
from ._link import Fields, Handle, Link
from ._locks import Lease, lease_id
from ._modes import M, operation
from ._requests import filter_json
from ._results import Entry, Pages, entry_of
from ._watch import Watch, watch_keys
from ._writes import write_operation
from .errors import NotFound, invalid, wrong_type


class Namespace(Handle[M]):
    """Values by key. A value is bytes, or anything that JSON can hold. The first write creates the namespace."""

    def __init__(self, link: Link[M], name: str) -> None:
        super().__init__(link)
        # In a request an empty name would stand for the namespace `default`.
        if not text("namespace", name):
            raise invalid("namespace", 'must not be empty; the default namespace is named "default"')
        self.name = name

    @operation
    async def get(self, key: str, default: Any = None) -> Any:
        """The value, or `default` if there is none."""
        response = await self._link.call_if_found("Storage/Get", {"namespace": self.name, "key": key})
        return default if response is None else _value(response["entry"])

    @operation
    async def entry(self, key: str) -> Entry[Any] | None:
        """The value with its revision and timestamps."""
        response = await self._link.call_if_found("Storage/Get", {"namespace": self.name, "key": key})
        return None if response is None else _entry(response["entry"])

    @operation
    async def has(self, key: str) -> bool:
        """Whether there is a value."""
        response = await self._link.call_if_found("Storage/Has", {"namespace": self.name, "key": key})
        return response is not None and response["exists"]

    @write_operation
    async def put(
        self,
        key: str,
        value: object,
        *,
        overwrite: bool = True,
        if_revision: int | None = None,
        lease: Lease[M] | int | None = None,
        ttl: Seconds | None = None,
    ) -> int:
        """Writes a value, and returns the revision. It expires after `ttl`; omitting `ttl` clears any existing expiry.

        Raises `DuplicateKey` if the key exists and `overwrite` is false, and `ConditionFailed` if the value was not last modified
        at `if_revision`.
        """
        change = {
            "key": key,
            "value": _encode_value("value", value),
            "overwrite": overwrite,
            "condition": _condition(if_revision),
            "lease": lease_id(lease),
            "ttl_ms": positive_milliseconds("ttl", ttl),
        }
        return await self._link.write("Storage/Set", {"namespace": self.name, "set": change})

    @write_operation
    async def increment(self, key: str, by: float | Decimal = 1, *, ttl: Seconds | None = None) -> Any:
        """Adds to a number atomically, and returns the sum. Raises `Refused` if the value is not a number.

        A missing value counts as 0, and is created with `ttl`. An existing one keeps the time at which it expires.
        """
        if isinstance(by, bool) or not isinstance(by, (int, float, Decimal)):
            raise wrong_type("by", "an int, a float or a Decimal", by)
        change = {"key": key, "by_json": _json.dumps("by", by), "ttl_ms": positive_milliseconds("ttl", ttl)}
        response = await self._link.call("Storage/Increment", {"namespace": self.name, **change})
        return _json.loads(response["value_json"])

    @operation
    async def time_to_live(self, key: str) -> float | None:
        """The seconds until a value or its lease expires; None if it never does, or does not exist."""
        response = await self._link.call("Storage/GetTimeToLive", {"namespace": self.name, "keys": [text("key", key)]})
        return next((value["remaining_ms"] / 1000 for value in response["values"] if value["remaining_ms"]), None)

    @write_operation
    async def delete(self, key: str, *, if_revision: int | None = None) -> bool:
        """Deletes a value, and returns whether there was one."""
        request = {"namespace": self.name, "key": key, "condition": _condition(if_revision)}
        response = await self._link.call_if_found("Storage/Delete", request)
        return response is not None and response["deleted"]

    @operation
    async def get_many(self, keys: Iterable[str]) -> dict[str, Any]:
        """Reads up to 1,000 keys at one revision. Missing keys are left out of the result."""
        request = {"namespace": self.name, "keys": as_list("keys", keys)}
        response = await self._link.call_if_found("Storage/GetMany", request)
        return {} if response is None else {entry["key"]: _value(entry) for entry in response["entries"]}

    @write_operation
    async def put_many(self, values: Mapping[str, object], *, ttl: Seconds | None = None) -> int:
        """Writes up to 1,024 values, all or none, and returns the revision."""
        if not isinstance(values, Mapping):
            raise wrong_type("values", "a dict", values)
        ttl_ms = positive_milliseconds("ttl", ttl)
        sets = [
            {"key": key, "value": _encode_value(f"values.{key}", value), "ttl_ms": ttl_ms}
            for key, value in values.items()
        ]
        return await self._link.write("Storage/SetMany", {"namespace": self.name, "sets": sets})

    @write_operation
    async def delete_many(self, keys: Iterable[str]) -> int:
        """Deletes up to 1,024 values at once, and returns how many existed."""
        request = {"namespace": self.name, "keys": as_list("keys", keys)}
        response = await self._link.call_if_found("Storage/DeleteMany", request)
        return 0 if response is None else sum(result["deleted"] for result in response["results"])

    @write_operation
    async def delete_prefix(self, prefix: str) -> int:
        """Deletes the values whose keys begin with `prefix`, and returns how many there were.

        Outside a transaction it deletes 1,024 at a time, and a value that is written meanwhile may remain.
        """
        if not text("prefix", prefix):
            raise invalid("prefix", "must not be empty; use clear() to delete all values")
        link = self._link
        with nullcontext() if link.writes is None else link.writes.tracking(indivisible=True):
            try:
                return await self._mode.wait(link.connection.delete_prefix(self.name, prefix, **link.trace_headers()))
            except NotFound as error:
                if error.kind != "namespace":
                    raise
                return 0

    def keys(self, prefix: str = "") -> Pages[M, str]:
        """The keys that begin with `prefix`, in order."""
        pattern = text("prefix", prefix).replace("\\", "\\\\").replace("*", "\\*") + "*"
        request = {"namespace": self.name, "pattern": pattern}
        return Pages(self._link, "Storage/List", request, items="keys", read=str, flat=True, optional=True)

    def find(
        self, filter: Mapping[str, Any], *, sort: Sort | None = None, limit: int | None = None
    ) -> Pages[M, Entry[Any]]:
        """The entries whose values match a filter, in the syntax of document filters. `{}` matches all; `$key` is the key."""
        request = {"namespace": self.name, "filter": _filter(filter), "sort": sort_fields(sort)}
        return Pages(
            self._link, "Storage/Query", request, items="entries", read=_entry, limit=limit, flat=True, optional=True
        )

    @operation
    async def count(self, filter: Mapping[str, Any]) -> int:
        """How many values match. `{}` counts all."""
        request = {"namespace": self.name, "filter": _filter(filter)}
        response = await self._link.call_if_found("Storage/Count", request)
        return 0 if response is None else int(response["count"])

    @write_operation
    async def clear(self) -> int:
        """Deletes all values at once, and returns the revision."""
        return await self._link.write("Storage/Clear", {"namespace": self.name})

    def watch(
        self, key: str | None = None, *, prefix: str | None = None, after: int | None = None, current: bool = False
    ) -> Watch[M, Any]:
        """Watches changes from now on or `after` a revision. With `current`, the current state is delivered first."""
        target = {"values": {"namespace": self.name, "keys": watch_keys(key, prefix)}}
        return Watch(self._link, target, _watched_value, after=after, current=current)

    def __repr__(self) -> str:
        return f"<Namespace {self.name!r}>"


def _encode_value(name: str, value: object) -> Fields:
    if isinstance(value, (bytes, bytearray, memoryview)):
        return {"data": bytes(value)}
    return {"json": _json.dumps(name, value)}


def _value(entry: Fields) -> Any:
    value = entry["value"]
    return value["data"] if value["json"] is None else _json.loads(value["json"])


def _watched_value(value: bytes | str) -> Any:
    return value if isinstance(value, bytes) else _json.loads(value)


def _entry(entry: Fields) -> Entry[Any]:
    return entry_of(entry["key"], _value(entry), entry["metadata"])


def _condition(revision: int | None) -> Fields | None:
    return None if revision is None else {"mod_revision": revision}


def _filter(filter: Mapping[str, Any]) -> Fields:
    return {"field": {"operator": "FILTER_OPERATOR_MATCHES", "value_json": filter_json(filter)}}
