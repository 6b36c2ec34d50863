"""Collections of documents, as dicts or as instances of a dataclass."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from functools import partial
from typing import Any, Callable, Generic, Literal, TypeVar, Union
from uuid import UUID

from . import _json, _typed
from ._arguments import Seconds, Sort, as_list, milliseconds, positive_milliseconds, sort_fields, text
from ._link import Fields, Handle, Link
from ._modes import M, operation
from ._results import Entry, Pages, entry_of
from ._watch import Watch
from ._writes import write_operation
from .errors import invalid, wrong_type

T = TypeVar("T")

Filter = Mapping[str, Any]
Id = Union[str, UUID]
Permission = Literal["read", "write", "admin"]


class Index:
    """An index of a collection, such as `Index("customer", "-at")`. A minus means descending."""

    def __init__(
        self, *fields: str, unique: bool = False, text: bool = False, filter: Filter | None = None, name: str = ""
    ) -> None:
        """`text` makes the index that `$text` searches. With `filter` it holds only the documents that match."""
        self._fields: Fields = {
            "name": name,
            "fields": sort_fields(fields),
            "unique": unique,
            "filter_json": _optional_json("filter", filter),
            "text": {} if text else None,
        }


@dataclass(frozen=True)
class Updated:
    """The outcome of an update."""

    matched: int
    modified: int
    """How many of the matching documents have a different content now."""
    upserted_id: str | None = None


class Collection(Handle[M], Generic[M, T]):
    """Documents. Filters and updates are MongoDB's, with the stored names of fields. The filter `{}` means all."""

    def __init__(self, link: Link[M], name: str, model: type[T] | None) -> None:
        super().__init__(link)
        self.name = text("collection", name)
        self._target = {"service": link.service, "collection": name}
        self._model = model
        self._dumps: Callable[[T], str] = partial(_json.dumps_object, "document")
        self._dumps_members = _json.dumps_object
        self._loads: Callable[[str], T] = _json.loads
        if model is not None:
            self._dumps = partial(_typed.dumps, model)
            self._loads = partial(_typed.loads, model)
            self._dumps_members = _typed.dumps_members

    @write_operation
    async def declare(
        self,
        *,
        schema: Mapping[str, Any] | None = None,
        indexes: Iterable[Index] | None = None,
        description: str | None = None,
        schema_hint: Mapping[str, Any] | None = None,
        ttl: Seconds | None = None,
        max_documents: int | None = None,
        max_bytes: int | None = None,
    ) -> str:
        """Creates the collection, or changes what is given, and returns its full name. A limit of 0 means unlimited."""
        ttl_ms = None if ttl is None else milliseconds("ttl", ttl)
        limits = {"ttl_ms": ttl_ms, "max_documents": max_documents, "max_bytes": max_bytes}
        response = await self._call(
            "RequestCollection",
            description=description,
            schema_json=_optional_json("schema", schema),
            schema_hint_json=_optional_json("schema_hint", schema_hint),
            settings=await self._complete_limits(limits),
            indexes=None if indexes is None else {"indexes": [_index(one) for one in as_list("indexes", indexes)]},
        )
        return str(response["collection_id"])

    @write_operation
    async def drop(self) -> None:
        """Drops the collection with all its documents."""
        await self._call("DropCollection")

    @write_operation
    async def insert(self, document: T) -> str:
        """Inserts a document, and returns its id. Raises `DuplicateKey` if the id or a unique value is taken."""
        response = await self._call("Insert", documents_json=[self._dumps(document)])
        return str(response["results"][0]["id"])

    @write_operation
    async def insert_many(self, documents: Iterable[T]) -> list[str]:
        """Inserts up to 1,024 documents, all or none, and returns their ids."""
        texts = [self._dumps(document) for document in as_list("documents", documents)]
        results = (await self._call("Insert", documents_json=texts))["results"] if texts else []
        return [result["id"] for result in results]

    @operation
    async def get(self, id: Id) -> T | None:
        """The document with this id."""
        document = await self._get(id)
        return None if document is None else self._decode(document)

    @operation
    async def entry(self, id: Id) -> Entry[T] | None:
        """The document with its revision and times."""
        document = await self._get(id)
        return None if document is None else entry_of(document["id"], self._decode(document), document)

    def find(
        self,
        filter: Filter,
        *,
        sort: Sort | None = None,
        limit: int | None = None,
        skip: int = 0,
        fields: Iterable[str] | None = None,
        related: Iterable[str] = (),
    ) -> Pages[M, T]:
        """All documents that match, as of one revision.

        With `fields` they have only these and `_id`. `related` names references to follow; they appear in `_related`.
        """
        request = {
            **self._target,
            "filter_json": self._dumps_members("filter", filter),
            "sort": sort_fields(sort),
            "projection": None if fields is None else {"include": as_list("fields", fields) or ["_id"]},
            "related": as_list("related", related),
        }
        return Pages(
            self._link,
            "Broker/Find",
            request,
            items="documents",
            read=self._decode,
            limit=limit,
            flat=True,
            first={"skip": skip},
        )

    @operation
    async def find_one(self, filter: Filter, *, sort: Sort | None = None) -> T | None:
        """The first document that matches."""
        return next(iter(await self.find(filter, sort=sort, limit=1)._all()), None)

    @operation
    async def count(self, filter: Filter) -> int:
        """How many documents match."""
        return int((await self._call("CountDocuments", filter_json=self._dumps_members("filter", filter)))["count"])

    @operation
    async def distinct(self, field: str, filter: Filter) -> list[Any]:
        """The different values of a field in the documents that match, as plain JSON: a time is a str."""
        response = await self._call("Distinct", field=field, filter_json=self._dumps_members("filter", filter))
        return [_json.loads(value) for value in response["values_json"]]

    @write_operation
    async def update(
        self, filter: Filter, update: Mapping[str, Any], *, upsert: bool = False, if_revision: int | None = None
    ) -> Updated:
        """Changes up to 4,000 documents that match, all or none. With `upsert` it inserts one if none matches."""
        change = self._update_fields(filter, update, upsert=upsert)
        response = await self._call("Update", **change, upsert=upsert, if_revision=if_revision)
        return Updated(response["matched"], response["modified"], response["upserted_id"] or None)

    @write_operation
    async def find_and_update(
        self,
        filter: Filter,
        update: Mapping[str, Any],
        *,
        sort: Sort | None = None,
        upsert: bool = False,
        before: bool = False,
    ) -> T | None:
        """Changes the first document that matches, and returns it as it is now, or as it was `before`."""
        change = self._update_fields(filter, update, upsert=upsert)
        response = await self._call("FindAndUpdate", **change, sort=sort_fields(sort), upsert=upsert, before=before)
        return None if response["document"] is None else self._decode(response["document"])

    @write_operation
    async def replace(self, id: Id, document: T, *, upsert: bool = False, if_revision: int | None = None) -> int:
        """Replaces a whole document, and returns the revision. Raises `NotFound` if there is none, unless `upsert`."""
        request = {"id": _id(id), "document_json": self._dumps(document), "upsert": upsert, "if_revision": if_revision}
        return await self._link.write("Broker/Replace", {**self._target, **request})

    @write_operation
    async def delete(self, filter: Filter, *, if_revision: int | None = None) -> int:
        """Deletes up to 4,000 documents that match, all or none, and returns how many."""
        filter_json = self._dumps_members("filter", filter)
        return int((await self._call("DeleteDocuments", filter_json=filter_json, if_revision=if_revision))["deleted"])

    @write_operation
    async def update_in_batches(self, filter: Filter, update: Mapping[str, Any]) -> Updated:
        """Changes any number of documents, each once, but not atomically. An error says how far it got."""
        change = self._update_fields(filter, update)
        matched, modified = await self._in_batches(change["filter_json"], change["update_json"])
        return Updated(matched, modified)

    @write_operation
    async def delete_in_batches(self, filter: Filter) -> int:
        """Deletes any number of documents, but not atomically, and returns how many."""
        _, deleted = await self._in_batches(self._dumps_members("filter", filter), None)
        return deleted

    @write_operation
    async def grant(
        self, service: str, permission: Permission, *, reason: str = "", ttl: Seconds | None = None
    ) -> None:
        """Lets another service use the collection. It replaces an earlier grant."""
        if permission not in ("read", "write", "admin"):
            raise invalid("permission", "must be read, write or admin")
        granted = {
            "permission": f"PERMISSION_{permission.upper()}",
            "reason": reason,
            "ttl_ms": positive_milliseconds("ttl", ttl),
        }
        await self._call("GrantAccess", target_service=service, **granted)

    @write_operation
    async def revoke(self, service: str) -> bool:
        """Ends the grant of a service, and returns whether it had one."""
        request = {**self._target, "target_service": service}
        return await self._link.call_if_found("Broker/RevokeAccess", request, kind="grant") is not None

    def watch(self, filter: Filter, *, after: int | None = None, current: bool = False) -> Watch[M, T]:
        """The changes of documents that match. One that no longer matches appears as deleted."""
        target = {"documents": {**self._target, "filter_json": self._dumps_members("filter", filter)}}
        return Watch(self._link, target, self._decode, after=after, current=current)

    def __repr__(self) -> str:
        return f"<Collection {self.name!r}{'' if self._model is None else ' of ' + self._model.__name__}>"

    async def _call(self, method: str, **request: object) -> Fields:
        return await self._link.call(f"Broker/{method}", {**self._target, **request})

    async def _complete_limits(self, limits: Fields) -> Fields | None:
        """A request has all limits or none, so those that are None are filled in with the present ones."""
        given = {name: limit for name, limit in limits.items() if limit is not None}
        if len(given) in (0, len(limits)):
            return given or None
        request = {**self._target, "read": {"linearizable": True}}
        response = await self._link.call_if_found("Broker/ShowCollection", request, kind="collection")
        return given if response is None else {**response["collection"]["settings"], **given}

    async def _get(self, id: Id) -> Fields | None:
        response = await self._link.call_if_found(
            "Broker/GetDocument", {**self._target, "id": _id(id)}, kind="document"
        )
        return None if response is None else response["document"]

    async def _in_batches(self, filter: str, update: str | None) -> tuple[int, int]:
        """Updates the documents, or without `update` deletes them. Returns how many matched, and how many changed."""
        return await self._mode.wait(self._link.connection.in_batches(self._link.service, self.name, filter, update))

    def _update_fields(self, filter: Filter, update: Mapping[str, Any], *, upsert: bool = False) -> dict[str, str]:
        filter_json = self._dumps_members("filter", filter)
        update_json = self._dumps_members("update", update)
        if upsert:
            update_json = _preserve_filter_types(filter_json, update_json)
        return {"filter_json": filter_json, "update_json": update_json}

    def _decode(self, document: Fields) -> T:
        return self._loads(document["json"])


def _preserve_filter_types(filter_json: str, update_json: str) -> str:
    """Makes an upsert set the typed values of its filter itself. The node would copy them without their type marks."""
    filter = _json.loads(filter_json)
    update = _json.loads(update_json)
    operators = update if any(name.startswith("$") for name in update) else {"$set": update}
    if not update or not all(isinstance(fields, dict) for fields in operators.values()):
        return update_json  # The node refuses it, and says why.
    changed = [*(path for fields in operators.values() for path in fields), *operators.get("$rename", {}).values()]
    typed = {
        path: value
        for path, value in filter.items()
        if isinstance(value, (date, Decimal, UUID))
        and not any(
            f"{path}.".startswith(f"{other}.") or f"{other}.".startswith(f"{path}.") for other in ["_id", *changed]
        )
    }
    if not typed:
        return update_json
    return _json.dumps("update", {**operators, "$setOnInsert": {**operators.get("$setOnInsert", {}), **typed}})


def _id(id: Id) -> str:
    return str(id) if isinstance(id, UUID) else text("id", id)


def _index(index: Index) -> Fields:
    if not isinstance(index, Index):
        raise wrong_type("indexes", "a list of Index", index)
    return index._fields


def _optional_json(name: str, value: Mapping[str, Any] | None) -> str | None:
    return None if value is None else _json.dumps_object(name, value)
