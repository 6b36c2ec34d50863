"""Collections of documents, as dicts or as instances of a dataclass or a pydantic model."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Generic, Literal, TypeVar

from . import _bulk, _declared, _json, _native
from ._arguments import Seconds, Sort, as_list, milliseconds, positive_milliseconds, sort_fields, text
from ._bulk import BulkWriteResult, WriteRequest
from ._link import Fields, Handle, Link
from ._modes import M, operation
from ._requests import Filter, Id, Projection, document_json, filter_json, id_text, projection, update_fields
from ._results import Entry, Pages, entry_of
from ._typed import Decoder
from ._watch import Watch
from ._writes import write_operation
from .errors import ConditionFailed, Conflict, Refused, invalid, wrong_type

T = TypeVar("T")

Permission = Literal["read", "write", "admin"]

_INDEX_POLL_S = 0.1
_REPLACE_ATTEMPTS = 64


class Index:
    """An index of a collection, such as `Index("customer", "-at")`. A leading `-` means descending."""

    def __init__(
        self, *fields: str, unique: bool = False, text: bool = False, filter: Filter | None = None, name: str = ""
    ) -> None:
        """`text` creates the full-text index for `$text`. `filter` creates a partial index of the matching documents."""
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
    """The number of matching documents whose content changed."""
    upserted_id: str | None = None


class Collection(Handle[M], Generic[M, T]):
    """A collection of documents. Filters and updates use MongoDB syntax and the stored field names. `{}` matches all.

    Empty lists and updates are no-ops. A collection that has not been declared raises `NotFound`.
    """

    def __init__(self, link: Link[M], name: str, model: type[T] | None) -> None:
        super().__init__(link)
        self.name = text("collection", name)
        self._target = {"service": link.service, "collection": name}
        self._model = model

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
        allow_removal: bool = False,
    ) -> str:
        """Creates the collection, or updates the given settings, and returns its full name. A limit of 0 means unlimited.

        Raises `Refused` if the schema or an index omits a rule that the collection has, such as `unique`, unless `allow_removal`
        is set. Waits until the unique indexes are built, and raises `Refused` if existing documents violate one.
        """
        ttl_ms = None if ttl is None else milliseconds("ttl", ttl)
        limits = {"ttl_ms": ttl_ms, "max_documents": max_documents, "max_bytes": max_bytes}
        given = {name: limit for name, limit in limits.items() if limit is not None}
        response = await self._call(
            "RequestCollection",
            description=description,
            schema_json=_optional_json("schema", schema),
            schema_hint_json=_optional_json("schema_hint", schema_hint),
            settings=given or None,
            update_mask=list(given),
            allow_removal=allow_removal,
            indexes=None if indexes is None else {"indexes": [_index(one) for one in as_list("indexes", indexes)]},
        )
        if (schema is not None or indexes is not None) and not response["created"]:
            await self._await_unique_indexes(response["added_indexes"])
        return str(response["collection_id"])

    @write_operation
    async def drop(self) -> None:
        """Drops the collection with all its documents."""
        await self._call("DropCollection")

    @write_operation
    async def insert(self, document: T) -> str:
        """Inserts a document, and returns its id. Raises `DuplicateKey` if the id or a unique value already exists."""
        response = await self._call("Insert", documents_json=[document_json(self._model, document)])
        return str(response["results"][0]["id"])

    @write_operation
    async def insert_many(self, documents: Iterable[T]) -> list[str]:
        """Inserts up to 1,024 documents, all or none, and returns their ids."""
        texts = [document_json(self._model, document) for document in as_list("documents", documents)]
        results = (await self._call("Insert", documents_json=texts))["results"] if texts else []
        return [result["id"] for result in results]

    @operation
    async def get(self, id: Id) -> T | None:
        """The document with this id."""
        response = await self._get(id)
        return None if response is None else self._document_of(response)

    @operation
    async def entry(self, id: Id) -> Entry[T] | None:
        """The document with its revision and timestamps."""
        response = await self._get(id)
        if response is None:
            return None
        return entry_of(response["document"]["id"], self._document_of(response), response["document"])

    def find(
        self,
        filter: Filter,
        *,
        sort: Sort | None = None,
        limit: int | None = None,
        skip: int = 0,
        fields: Projection | None = None,
        related: Iterable[str] = (),
    ) -> Pages[M, T]:
        """All documents that match, as of one revision.

        `fields` restricts the documents to the given fields and `_id`; it may also be a projection, such as `{"secret": 0}`.
        `related` names references to follow; the referenced documents appear in `_related`.

        `sort` is `"-at"`, `["name", "-at"]`, `[("name", 1), ("at", -1)]` or `{"at": -1}`. `limit=0` returns nothing.
        """
        request = {
            **self._target,
            "filter_json": filter_json(filter),
            "sort": sort_fields(sort),
            "projection": projection(fields),
            "related": as_list("related", related),
        }
        decoder = Decoder(self._model)
        return Pages(
            self._link,
            "Broker/Find",
            request,
            items=decoder.found_documents,
            read=decoder.read,
            limit=limit,
            flat=True,
            first={"skip": skip},
        )

    @operation
    async def find_one(
        self, filter: Filter, *, sort: Sort | None = None, fields: Projection | None = None, related: Iterable[str] = ()
    ) -> T | None:
        """The first document that matches."""
        return await self.find(filter, sort=sort, limit=1, fields=fields, related=related)._next()

    @operation
    async def count(self, filter: Filter) -> int:
        """How many documents match."""
        return int((await self._call("CountDocuments", filter_json=filter_json(filter)))["count"])

    @operation
    async def distinct(self, field: str, filter: Filter) -> list[Any]:
        """The distinct values of a field in the documents that match. A timestamp is a str unless the schema declares it."""
        response = await self._call("Distinct", field=field, filter_json=filter_json(filter))
        typed_fields = response["typed_fields"]
        return [_declared.loads(value, typed_fields) for value in response["values_json"]]

    def aggregate(self, pipeline: Iterable[Mapping[str, Any]]) -> Pages[M, dict[str, Any]]:
        """The results of an aggregation pipeline, which a node runs at one revision. They are always dicts."""
        request = {**self._target, "pipeline_json": _json.dumps_pipeline(as_list("pipeline", pipeline))}
        decoder: Decoder[dict[str, Any]] = Decoder(None)
        return Pages(
            self._link,
            "Broker/Aggregate",
            request,
            items=decoder.aggregated_documents,
            read=decoder.read,
            flat=True,
            sized=False,
        )

    @write_operation
    async def update(
        self, filter: Filter, update: Mapping[str, Any], *, upsert: bool = False, if_revision: int | None = None
    ) -> Updated:
        """Updates up to 4,000 documents that match, all or none. With `upsert` it inserts one if none matches."""
        return await self._update(update_fields(filter, update, upsert=upsert), limit=0, if_revision=if_revision)

    @write_operation
    async def update_one(
        self, filter: Filter, update: Mapping[str, Any], *, upsert: bool = False, if_revision: int | None = None
    ) -> Updated:
        """Like `update`, for the first document that matches, in the order of the ids."""
        return await self._update(update_fields(filter, update, upsert=upsert), limit=1, if_revision=if_revision)

    @write_operation
    async def find_and_update(
        self,
        filter: Filter,
        update: Mapping[str, Any],
        *,
        sort: Sort | None = None,
        upsert: bool = False,
        before: bool = False,
        fields: Projection | None = None,
    ) -> T | None:
        """Updates the first matching document, and returns its new version, or with `before` its previous one.

        `sort` decides which document is the first, and defaults to id order.
        """
        change = update_fields(filter, update, upsert=upsert)
        response = await self._call(
            "FindAndUpdate", **change, sort=sort_fields(sort), before=before, projection=projection(fields)
        )
        return None if response["document"] is None else self._document_of(response)

    @write_operation
    async def replace(self, id: Id, document: T, *, upsert: bool = False, if_revision: int | None = None) -> int:
        """Replaces a document, and returns the revision. Raises `NotFound` if there is none, unless `upsert`.

        If the collection has a class, the stored fields that the class lacks stay.
        """
        target = {**self._target, "id": id_text(id)}
        replacement = document_json(self._model, document)
        for _ in range(_REPLACE_ATTEMPTS):
            request = {**target, "document_json": replacement, "upsert": upsert, "if_revision": if_revision}
            found = await self._get(id, read={"linearizable": True})
            if found is not None:
                decoder = Decoder(self._model, found["typed_fields"])
                request["document_json"] = decoder.write_back(found["document"]["json"], replacement)
            if found is None or if_revision is not None or request["document_json"] == replacement:
                return await self._link.write("Broker/Replace", request)
            # What is taken from the stored document must not undo a concurrent change of it.
            with suppress(ConditionFailed):
                return await self._link.write(
                    "Broker/Replace", {**request, "if_revision": found["document"]["revision"]}
                )
        raise Conflict(f"the document {target['id']} kept changing while it was replaced; try again")

    @write_operation
    async def delete(self, filter: Filter, *, if_revision: int | None = None) -> int:
        """Deletes up to 4,000 documents that match, all or none, and returns how many."""
        return await self._delete(filter, limit=0, if_revision=if_revision)

    @write_operation
    async def delete_one(self, filter: Filter, *, if_revision: int | None = None) -> int:
        """Like `delete`, for the first document that matches, in the order of the ids."""
        return await self._delete(filter, limit=1, if_revision=if_revision)

    @write_operation
    async def bulk_write(
        self, requests: Iterable[WriteRequest[T]], *, ordered: Literal[True] = True, timeout: Seconds = 30
    ) -> BulkWriteResult:
        """Executes inserts, updates, replacements and deletions atomically and in order. Each sees the preceding ones.

        Outside a transaction, it starts its own and retries on conflict until `timeout`.

        `ordered=False` is rejected. If it fails midway inside your own transaction, that transaction cannot commit. It takes one
        round trip, and two more for each replacement.
        """
        if not ordered:
            raise invalid("ordered", "must be True, since a bulk write is atomic and cannot go on after an error")
        return await _bulk.bulk_write(self._link, self._target, self._model, requests, timeout)

    @write_operation
    async def update_in_batches(self, filter: Filter, update: Mapping[str, Any]) -> Updated:
        """Updates any number of documents, each once, but not atomically. An error says how far it got."""
        change = update_fields(filter, update, upsert=False)
        matched, modified = await self._in_batches(change["filter_json"], change["update_json"])
        return Updated(matched, modified)

    @write_operation
    async def delete_in_batches(self, filter: Filter) -> int:
        """Deletes any number of documents, but not atomically, and returns how many. An error says how far it got."""
        _, deleted = await self._in_batches(filter_json(filter), None)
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
        """Revokes a service's grant, and returns whether it had one."""
        request = {**self._target, "target_service": service}
        return await self._link.call_if_found("Broker/RevokeAccess", request, kind="grant") is not None

    def watch(self, filter: Filter, *, after: int | None = None, current: bool = False) -> Watch[M, T]:
        """Watches matching documents. One that no longer matches appears as deleted."""
        query = {**self._target, "filter_json": filter_json(filter)}
        return _DocumentWatch(self._link, query, Decoder(self._model), after=after, current=current)

    def __repr__(self) -> str:
        return f"<Collection {self.name!r}{'' if self._model is None else ' of ' + self._model.__name__}>"

    async def _call(self, method: str, **request: object) -> Fields:
        return await self._link.call(f"Broker/{method}", {**self._target, **request})

    async def _await_unique_indexes(self, added: list[str]) -> None:
        """A unique index whose build fails enforces nothing, and the caller would go on relying on it."""
        awaited = set(added)
        while True:
            collection = (await self._call("ShowCollection", read={"linearizable": True}))["collection"]
            unique = {one["index"]["name"]: one for one in collection["indexes"] if one["index"]["unique"]}
            for name, one in unique.items():
                if one["failed"] and name in awaited:
                    raise Refused(f"the index {name} of {collection['name']} could not be built: {one['failed']}")
            # Another caller, or an earlier attempt, may have begun a build.
            awaited = {name for name, one in unique.items() if not one["ready"] and not one["failed"]}
            if not awaited:
                return
            await self._mode.sleep(_INDEX_POLL_S)

    async def _get(self, id: Id, read: Fields | None = None) -> Fields | None:
        request = {**self._target, "id": id_text(id), "read": read}
        return await self._link.call_if_found("Broker/GetDocument", request, kind="document")

    async def _in_batches(self, filter: str, update: str | None) -> tuple[int, int]:
        """Updates the documents, or without `update` deletes them. Returns how many matched, and how many changed."""
        return await self._mode.wait(self._link.connection.in_batches(self._link.service, self.name, filter, update))

    async def _update(self, change: Fields, *, limit: int, if_revision: int | None) -> Updated:
        response = await self._call("Update", **change, limit=limit, if_revision=if_revision)
        return Updated(response["matched"], response["modified"], response["upserted_id"] or None)

    async def _delete(self, filter: Filter, *, limit: int, if_revision: int | None) -> int:
        request = {"filter_json": filter_json(filter), "limit": limit, "if_revision": if_revision}
        return int((await self._call("DeleteDocuments", **request))["deleted"])

    def _document_of(self, response: Fields) -> T:
        return Decoder(self._model, response["typed_fields"]).loads(response["document"]["json"])


class _DocumentWatch(Watch[M, T]):
    """Change events do not include the declared field types, so this watch fetches them when it starts."""

    def __init__(self, link: Link[M], query: Fields, decoder: Decoder[T], *, after: int | None, current: bool) -> None:
        self._collection = {"service": query["service"], "collection": query["collection"]}
        self._decoder = decoder
        super().__init__(link, {"documents": query}, decoder.loads, after=after, current=current)

    async def _start(self) -> _native.Watch:
        if self._stream is None:
            self._decoder.use_types_of(await self._link.call("Broker/Find", {**self._collection, "limit": 0}))
        return await super()._start()


def _index(index: Index) -> Fields:
    if not isinstance(index, Index):
        raise wrong_type("indexes", "a list of Index", index)
    return index._fields


def _optional_json(name: str, value: Mapping[str, Any] | None) -> str | None:
    return None if value is None else _json.dumps_object(name, value)
