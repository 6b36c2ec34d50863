"""The contract registry as a `StorageBackend`, for programs that were written for the registry on MongoDB."""

from __future__ import annotations

import os
from dataclasses import dataclass, field

from .. import _repositories, aio
from .._connecting import Credentials
from .._contract import Contract
from .._modes import Asyncio
from ..errors import invalid, wrong_type
from .base import (
    ApprovalRepository,
    CommentRepository,
    ContractRepository,
    IssueRepository,
    RunRepository,
    SchemaCatalogRepository,
    StorageBackend,
    ValidationRecordRepository,
)

__all__ = [
    "ApprovalRepository",
    "CommentRepository",
    "Contract",
    "ContractRepository",
    "IssueRepository",
    "MeshstoreStorage",
    "RunRepository",
    "SchemaCatalogRepository",
    "Settings",
    "StorageBackend",
    "ValidationRecordRepository",
    "create_storage",
]

_DATABASE = "griot_registry"


@dataclass
class Settings:
    """Connection settings for the registry."""

    mongodb_uri: str | None = field(default=None, repr=False)
    """A `meshstore://` URL. If it is unset or a `mongodb://` URL, `MESHSTORE_ENDPOINTS` is used instead."""
    mongodb_database: str = _DATABASE
    """A cluster has one registry, so no other name is accepted."""
    credentials: Credentials = field(default_factory=Credentials, repr=False)
    acting_as: str = ""
    """The user on whose behalf changes are made. Defaults to the caller if empty."""


async def create_storage(settings: Settings) -> MeshstoreStorage:
    """Connects to the registry of a cluster."""
    if not isinstance(settings, Settings):
        raise wrong_type("settings", "meshstore.registry.Settings", settings)
    if settings.mongodb_database != _DATABASE:
        raise invalid("mongodb_database", f"must be {_DATABASE}, since a cluster has one registry")
    url = settings.mongodb_uri
    if isinstance(url, str) and url.startswith(("mongodb://", "mongodb+srv://")):
        if not os.environ.get("MESHSTORE_ENDPOINTS"):
            raise invalid("mongodb_uri", "names MongoDB; give a meshstore:// URL, or set MESHSTORE_ENDPOINTS")
        url = None
    return MeshstoreStorage(await aio.connect(url, **settings.credentials), acting_as=settings.acting_as)


class MeshstoreStorage(StorageBackend):
    """The registry of a cluster. It owns the client, and closes it."""

    def __init__(self, client: aio.Client, *, acting_as: str = "") -> None:
        self._client = client
        self._registry = client.registry.acting_as(acting_as)

    @property
    def contracts(self) -> _repositories.Contracts[Asyncio]:
        return self._registry.contracts

    @property
    def schema_catalog(self) -> _repositories.SchemaCatalog[Asyncio]:
        return self._registry.schema_catalog

    @property
    def validations(self) -> _repositories.Validations[Asyncio]:
        return self._registry.validations

    @property
    def runs(self) -> _repositories.Runs[Asyncio]:
        return self._registry.runs

    @property
    def issues(self) -> _repositories.Issues[Asyncio]:
        return self._registry.issues

    @property
    def comments(self) -> _repositories.Comments[Asyncio]:
        return self._registry.comments

    @property
    def approvals(self) -> _repositories.Approvals[Asyncio]:
        return self._registry.approvals

    async def close(self) -> None:
        await self._client.close()
