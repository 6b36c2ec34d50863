"""`AOLDataClient`, for services that were written for AOL's data broker. New code should use `meshstore.aio`."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, NamedTuple

from . import _connecting, _native, aio, errors
from ._arguments import Sort, as_list, text
from ._connector import Connector
from ._documents import Index, Permission
from ._link import Link
from ._modes import Asyncio
from ._requests import Filter, Projection

if TYPE_CHECKING:
    from typing_extensions import Unpack

__all__ = ["AOLDataClient", "CollectionNotFoundError", "DataClientError", "PermissionDeniedError"]

Document = dict[str, Any]

_TIMEOUT_S = 30
_QUERY_TIMEOUT_S = 60
_INDEX_TYPES = ("ascending", "descending", "compound", "unique", "text")


class DataClientError(errors.Error):
    """A call has failed. `__cause__` is the exact error, such as `DuplicateKey` or `OutcomeUnknown`."""


class PermissionDeniedError(DataClientError):
    """The collection belongs to another service, which has not granted this access."""


class CollectionNotFoundError(DataClientError):
    """The collection does not exist. Create it with `request_collection`."""


class AOLDataClient:
    """The collections of a service. It connects when it is first used. Calls time out after 30 seconds, queries after 60."""

    def __init__(
        self, aol_core_endpoint: str, service_name: str, **credentials: Unpack[_connecting.Credentials]
    ) -> None:
        """`aol_core_endpoint` is `host:port`, a comma-separated list of these, or a `meshstore://` URL."""
        with _translate_errors(""):
            target = _connecting.target(aol_core_endpoint, credentials)
            connector = Connector(target, _native.Connection.lazy(target.settings()))
            service = text("service_name", service_name)
            self._client = aio.Client(Link(Asyncio(), connector, service))
        self.aol_core_endpoint = aol_core_endpoint
        self.service_name = service_name
        self._calls = self._client.with_deadline(_TIMEOUT_S)
        self._queries = self._client.with_deadline(_QUERY_TIMEOUT_S)
        self._stub = _Stub(self._calls)

    async def request_collection(
        self,
        name: str,
        schema_hint: Mapping[str, Any] | None = None,
        indexes: Iterable[Mapping[str, Any]] | None = None,
    ) -> str:
        """Creates a collection, or adds indexes to it, and returns its full name. Indexes are as in a manifest."""
        with _translate_errors(name):
            declared = None if indexes is None else [_index(index) for index in as_list("indexes", indexes)]
            return await self._calls.collection(name).declare(schema_hint=schema_hint, indexes=declared)

    async def insert(self, collection: str, document: Document) -> str:
        """Inserts a document, and returns its id."""
        with _translate_errors(collection):
            return (await self._stub.StoreData(collection, document)).document_id

    async def query(
        self,
        collection: str,
        filters: Filter | None = None,
        projection: Projection | None = None,
        limit: int = 100,
        skip: int = 0,
        sort: Sort | None = None,
    ) -> list[Document]:
        """Finds documents. Each has its id in `_id`."""
        with _translate_errors(collection):
            documents = self._queries.collection(collection)
            filters = {} if filters is None else filters
            return await documents.find(filters, fields=projection or None, limit=limit, skip=skip, sort=sort).to_list()

    async def update(self, collection: str, filters: Filter, update_data: Mapping[str, Any]) -> int:
        """Sets fields of all documents that match, and returns how many did. Beyond 4,000 it is not atomic."""
        with _translate_errors(collection):
            documents = self._calls.collection(collection)
            try:
                return (await documents.update(filters, update_data)).matched
            except errors.InvalidArgument as error:
                if not _is_too_large(error):
                    raise
            return (await documents.update_in_batches(filters, update_data)).matched

    async def delete(self, collection: str, filters: Filter) -> int:
        """Deletes all documents that match, and returns how many. Beyond 4,000 it is not atomic."""
        with _translate_errors(collection):
            documents = self._calls.collection(collection)
            try:
                return await documents.delete(filters)
            except errors.InvalidArgument as error:
                if not _is_too_large(error):
                    raise
            return await documents.delete_in_batches(filters)

    async def grant_access(self, collection: str, target_service: str, permission: Permission = "read") -> None:
        """Lets another service read, write or administer a collection."""
        with _translate_errors(collection):
            await self._calls.collection(collection).grant(target_service, permission)

    async def revoke_access(self, collection: str, target_service: str) -> None:
        """Revokes the access of another service. It is not an error if it had none."""
        with _translate_errors(collection):
            await self._calls.collection(collection).revoke(target_service)

    async def close(self) -> None:
        """Closes the session."""
        await self._client.close()

    async def __aenter__(self) -> AOLDataClient:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def __repr__(self) -> str:
        return f"AOLDataClient({self.aol_core_endpoint!r}, {self.service_name!r})"


class _StoreDataResponse(NamedTuple):
    document_id: str


class _Stub:
    """Inserts go through `_stub.StoreData`, because the unit tests of existing services mock it."""

    def __init__(self, store: aio.Store) -> None:
        self._store = store

    async def StoreData(self, collection: str, document: Document) -> _StoreDataResponse:  # noqa: N802
        return _StoreDataResponse(await self._store.collection(collection).insert(document))


@contextmanager
def _translate_errors(collection: str) -> Iterator[None]:
    try:
        yield
    except errors.PermissionDenied as error:
        raise PermissionDeniedError(f"Permission denied for collection '{collection}': {error}") from error
    except errors.Error as error:
        if isinstance(error, errors.NotFound) and error.kind == "collection":
            raise CollectionNotFoundError(f"Collection '{collection}' not found") from error
        raise DataClientError(f"Database operation failed: {error}") from error


def _is_too_large(error: errors.InvalidArgument) -> bool:
    """Whether a change was refused only because it does not fit into one transaction."""
    return error.field in ("documents", "transaction")


def _index(spec: Mapping[str, Any]) -> Index:
    if not isinstance(spec, Mapping):
        raise errors.wrong_type("indexes", "a list of dicts", spec)
    for name in spec.keys() - {"name", "fields", "type", "unique"}:
        raise errors.invalid(f"indexes.{name}", "is unknown; an index has name, fields, type and unique")
    kind = spec.get("type", "ascending")
    if kind not in _INDEX_TYPES:
        raise errors.invalid("indexes.type", f"must be one of {', '.join(_INDEX_TYPES)}")
    sign = "-" if kind == "descending" else ""
    fields = [sign + text("indexes.fields", field) for field in as_list("indexes.fields", spec.get("fields", ()))]
    unique = kind == "unique" or spec.get("unique", False)
    return Index(*fields, unique=unique, text=kind == "text", name=spec.get("name", ""))
