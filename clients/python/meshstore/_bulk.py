"""Mixed writes to one collection in one transaction. The request and result classes are named as in pymongo."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Any, Generic, Literal, TypeVar, Union

from ._arguments import Seconds, as_list, flag
from ._link import Fields, Link
from ._requests import Filter, document_json, filter_json, update_fields
from ._transactions import Attempt, transact
from ._typed import Decoder
from .errors import Error, UnsupportedType, invalid

T = TypeVar("T")

_INSERTS_PER_CALL = 1024


@dataclass(frozen=True)
class InsertOne(Generic[T]):
    """Inserts a document."""

    document: T


@dataclass(frozen=True)
class UpdateOne:
    """Updates the first document that matches. With `upsert` it inserts one if none does."""

    filter: Filter
    update: Mapping[str, Any]
    upsert: bool = False


@dataclass(frozen=True)
class UpdateMany:
    """Updates all documents that match. With `upsert` it inserts one if none does."""

    filter: Filter
    update: Mapping[str, Any]
    upsert: bool = False


@dataclass(frozen=True)
class ReplaceOne(Generic[T]):
    """Replaces the first document that matches, which keeps its id. With `upsert` it inserts one if none does."""

    filter: Filter
    replacement: T
    upsert: bool = False


@dataclass(frozen=True)
class DeleteOne:
    """Deletes the first document that matches."""

    filter: Filter


@dataclass(frozen=True)
class DeleteMany:
    """Deletes all documents that match."""

    filter: Filter


WriteRequest = Union[InsertOne[T], UpdateOne, UpdateMany, ReplaceOne[T], DeleteOne, DeleteMany]


@dataclass
class BulkWriteResult:
    """The outcome of `bulk_write`."""

    matched_count: int = 0
    """How many documents the updates and replacements have matched."""
    modified_count: int = 0
    deleted_count: int = 0
    inserted_ids: dict[int, str] = field(default_factory=dict)
    """Keyed by request index."""
    upserted_ids: dict[int, str] = field(default_factory=dict)
    """Keyed by request index."""

    @property
    def inserted_count(self) -> int:
        return len(self.inserted_ids)

    @property
    def upserted_count(self) -> int:
        return len(self.upserted_ids)


@dataclass
class _Step:
    """An encoded request, or a batch of consecutive inserts."""

    method: Literal["Insert", "Update", "DeleteDocuments"]
    index: int
    fields: Fields
    count: int = 1


async def bulk_write(
    link: Link[Any], target: Fields, model: type | None, requests: Iterable[WriteRequest[Any]], timeout: Seconds
) -> BulkWriteResult:
    """Executes the writes in the link's transaction, or else in a new one. `target` identifies the collection."""
    steps = _steps(model, as_list("requests", requests))
    if not steps:
        return BulkWriteResult()
    if link.writes is None:

        async def run(attempt: Attempt[Any]) -> BulkWriteResult:
            return await _Execution(attempt.begin(), target, model).run(steps, commit=True)

        return await transact(link, run, timeout)
    with link.writes.tracking(indivisible=True):
        return await _Execution(link, target, model).run(steps, commit=False)


def _steps(model: type | None, requests: list[WriteRequest[Any]]) -> list[_Step]:
    steps: list[_Step] = []
    for index, request in enumerate(requests):
        with _naming_requests(index, 1):
            step = _step(model, index, request)
        if steps and steps[-1].method == step.method == "Insert" and steps[-1].count < _INSERTS_PER_CALL:
            steps[-1].fields["documents_json"] += step.fields["documents_json"]
            steps[-1].count += 1
        else:
            steps.append(step)
    return steps


def _step(model: type | None, index: int, request: object) -> _Step:
    limit = 1 if isinstance(request, (UpdateOne, DeleteOne)) else 0
    if isinstance(request, InsertOne):
        return _Step("Insert", index, {"documents_json": [document_json(model, request.document)]})
    if isinstance(request, (UpdateOne, UpdateMany)):
        change = update_fields(request.filter, request.update, upsert=request.upsert)
        return _Step("Update", index, {**change, "limit": limit})
    if isinstance(request, (DeleteOne, DeleteMany)):
        return _Step("DeleteDocuments", index, {"filter_json": filter_json(request.filter), "limit": limit})
    if isinstance(request, ReplaceOne):
        replacement = document_json(model, request.replacement)
        fields = {"filter_json": filter_json(request.filter), "replacement_json": replacement}
        return _Step("Update", index, {**fields, "upsert": flag("upsert", request.upsert)})
    kinds = "InsertOne, UpdateOne, UpdateMany, ReplaceOne, DeleteOne or DeleteMany"
    raise invalid("requests", f"each must be an {kinds} that is imported from meshstore", UnsupportedType)


@contextmanager
def _naming_requests(index: int, count: int) -> Iterator[None]:
    """Adds the indexes of the affected requests to an error's message."""
    try:
        yield
    except Error as error:
        position = index if count == 1 else f"{index}:{index + count}"
        error.args = (f"{error} (in requests[{position}])",)
        raise


class _Execution:
    """One pass through the steps, inside a transaction."""

    def __init__(self, link: Link[Any], target: Fields, model: type | None) -> None:
        self._link = link
        self._model = model
        self._target = target
        self._result = BulkWriteResult()

    async def run(self, steps: list[_Step], *, commit: bool) -> BulkWriteResult:
        unsent: list[_Step] = []
        for step in steps:
            if "replacement_json" not in step.fields:
                unsent.append(step)
                continue
            # What is kept of the stored document depends on the preceding steps.
            await self._send(unsent, commit=False)
            with _naming_requests(step.index, step.count):
                replacement = await self._replacement(step.fields["filter_json"], step.fields["replacement_json"])
            unsent = [replace(step, fields={**step.fields, "replacement_json": replacement})]
        await self._send(unsent, commit=commit)
        return self._result

    async def _send(self, steps: list[_Step], *, commit: bool) -> None:
        if not steps:
            return
        calls = [(f"Broker/{step.method}", {**self._target, **step.fields}) for step in steps]
        responses, failure, _ = await self._link.call_all(calls, commit=commit)
        for step, response in zip(steps, responses):
            self._count(step, response)
        if failure is not None:
            failed = steps[len(responses)]
            with _naming_requests(failed.index, failed.count):
                raise failure

    def _count(self, step: _Step, response: Fields) -> None:
        if step.method == "Insert":
            self._result.inserted_ids.update(enumerate((result["id"] for result in response["results"]), step.index))
        elif step.method == "DeleteDocuments":
            self._result.deleted_count += response["deleted"]
        else:
            self._result.matched_count += response["matched"]
            self._result.modified_count += response["modified"]
            if response["upserted_id"]:
                self._result.upserted_ids[step.index] = response["upserted_id"]

    async def _replacement(self, filter: str, replacement: str) -> str:
        response = await self._link.call("Broker/Find", {**self._target, "filter_json": filter, "limit": 1})
        if not response["documents"]:
            return replacement
        return Decoder(self._model, response["typed_fields"]).write_back(response["documents"][0]["json"], replacement)
