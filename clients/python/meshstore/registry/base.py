"""What a backend of the registry implements. Subclass these for a backend of your own, or one for tests."""

from __future__ import annotations

import builtins
from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping
from typing import Any, Protocol, runtime_checkable

from .._contract import Contract
from .._repositories import Item, Items


@runtime_checkable
class ContractRepository(Protocol):
    """Contracts."""

    @abstractmethod
    async def create(self, contract: Contract) -> Contract: ...
    @abstractmethod
    async def get(self, contract_id: str) -> Contract | None: ...
    @abstractmethod
    async def update(self, contract: Contract) -> Contract: ...
    @abstractmethod
    async def delete(self, contract_id: str) -> bool: ...
    @abstractmethod
    async def list(
        self,
        limit: int = 50,
        offset: int = 0,
        status: str | None = None,
        schema_name: str | None = None,
        owner: str | None = None,
    ) -> tuple[builtins.list[Contract], int]: ...
    @abstractmethod
    async def search(self, query: str, limit: int = 50) -> builtins.list[Item]: ...


@runtime_checkable
class SchemaCatalogRepository(Protocol):
    """The schemas that contracts describe."""

    @abstractmethod
    async def find_schemas(self, limit: int = 50, offset: int = 0, **filter: Any) -> Items: ...
    @abstractmethod
    async def get_contracts_by_schema(self, name: str) -> list[str]: ...
    @abstractmethod
    async def rebuild_catalog(self) -> int: ...


class _Listable(Protocol):
    @abstractmethod
    async def list(self, limit: int = 50, offset: int = 0, **filter: Any) -> Items: ...


class _ItemRepository(_Listable, Protocol):
    @abstractmethod
    async def create(self, item: Mapping[str, Any]) -> Item: ...
    @abstractmethod
    async def get(self, id: str) -> Item | None: ...


@runtime_checkable
class ValidationRecordRepository(_Listable, Protocol):
    """The results of validating data against contracts."""

    @abstractmethod
    async def record(self, record: Mapping[str, Any]) -> Item: ...
    @abstractmethod
    async def get_stats(self, contract_id: str, days: int = 30) -> Item: ...


@runtime_checkable
class RunRepository(_ItemRepository, Protocol):
    """Runs of pipelines."""

    @abstractmethod
    async def update_status(self, id: str, status: str, result: object = None) -> Item: ...


@runtime_checkable
class IssueRepository(_ItemRepository, Protocol):
    """Problems with data."""

    @abstractmethod
    async def update(self, id: str, members: Mapping[str, Any]) -> Item: ...
    @abstractmethod
    async def resolve(self, id: str, resolution: str, notes: str = "") -> Item: ...


@runtime_checkable
class CommentRepository(_ItemRepository, Protocol):
    """Comments on contracts."""

    @abstractmethod
    async def update(self, id: str, content: str) -> Item: ...
    @abstractmethod
    async def add_reaction(self, id: str, reaction: str) -> Item: ...
    @abstractmethod
    async def delete(self, id: str) -> bool: ...


@runtime_checkable
class ApprovalRepository(_Listable, Protocol):
    """Requests to approve contracts."""

    @abstractmethod
    async def create_request(self, contract_id: str, approvers: Iterable[str], notes: str = "") -> Item: ...
    @abstractmethod
    async def get_request(self, id: str) -> Item | None: ...
    @abstractmethod
    async def approve(self, id: str, comments: str = "") -> Item: ...
    @abstractmethod
    async def reject(self, id: str, reason: str) -> Item: ...


class StorageBackend(ABC):
    """All repositories of a registry."""

    @property
    @abstractmethod
    def contracts(self) -> ContractRepository: ...
    @property
    @abstractmethod
    def schema_catalog(self) -> SchemaCatalogRepository: ...
    @property
    @abstractmethod
    def validations(self) -> ValidationRecordRepository: ...
    @property
    @abstractmethod
    def runs(self) -> RunRepository: ...
    @property
    @abstractmethod
    def issues(self) -> IssueRepository: ...
    @property
    @abstractmethod
    def comments(self) -> CommentRepository: ...
    @property
    @abstractmethod
    def approvals(self) -> ApprovalRepository: ...
    @abstractmethod
    async def close(self) -> None: ...
