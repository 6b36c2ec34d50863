"""The repositories of the contract registry.

Items other than contracts are dicts; docs/guides/registry.md lists their members and filters. Reading an item that does not exist
returns None, and changing it raises `NotFound`. List methods return the requested page and the total count.
"""

from __future__ import annotations

import builtins
from collections.abc import Iterable, Mapping
from typing import Any, ClassVar, Literal

from . import _json
from ._arguments import as_list, non_negative, text
from ._contract import Contract, stored_contract
from ._link import Handle, Link
from ._modes import M, operation
from .errors import NotFound, invalid, wrong_type

Item = dict[str, Any]
Items = tuple[list[Item], int]
Bump = Literal["patch", "minor", "major"]

_PAGE_SIZE = 100


class Repository(Handle[M]):
    """The calls that all repositories share."""

    _name: ClassVar[str]

    def __init__(self, link: Link[M], by: str) -> None:
        super().__init__(link)
        self._by = by

    async def _execute(self, method: str, **request: object) -> Any:
        return _json.loads((await self._link.call(f"Registry/{method}", {"by": self._by, **request}))["item_json"])

    async def _query(self, method: str, **request: object) -> Items:
        response = await self._link.call(f"Registry/{method}", request)
        return [_json.loads(item) for item in response["items_json"]], response["total"]

    async def _query_one(self, method: str, **request: object) -> Item:
        items, _ = await self._query(method, **request)
        return items[0]

    async def _create(self, item: Mapping[str, Any]) -> Item:
        item_json = _json.dumps_object("item", item)
        return dict(await self._execute("CreateRegistryItem", repository=self._name, item_json=item_json))

    async def _act(self, id: str, action: object) -> Item:
        action_json = _json.dumps("action", action)
        return dict(await self._execute("ActOnRegistryItem", repository=self._name, id=id, action_json=action_json))

    async def _get(self, id: str, repository: str | None = None) -> Item | None:
        try:
            return await self._query_one("GetRegistryItem", repository=repository or self._name, id=id)
        except NotFound:
            return None

    async def _list(self, filter: Item, limit: int, offset: int, repository: str | None = None) -> Items:
        filter_json = _json.dumps("filter", {name: value for name, value in filter.items() if value is not None})
        request = {"repository": repository or self._name, "filter_json": filter_json}
        limit = non_negative("limit", limit)
        offset = non_negative("offset", offset)
        found: list[Item] = []
        while True:
            # Request at least one item, since 0 means the default page size.
            size = max(min(limit - len(found), _PAGE_SIZE), 1)
            items, total = await self._query("ListRegistryItems", **request, limit=size, offset=offset + len(found))
            found += items
            if not items or len(found) >= min(limit, total - offset):
                return found[:limit], total


class Contracts(Repository[M]):
    """Contracts and their versions. A contract is given as a `Contract`, a dict, or a text in YAML or JSON."""

    _name = "contracts"

    @operation
    async def create(self, contract: Contract | Mapping[str, Any] | str) -> Contract:
        """Creates a contract. Raises `AlreadyExists` if its id or name is taken."""
        return await self._store(contract, {"mode": "create"})

    @operation
    async def update(
        self,
        contract: Contract | Mapping[str, Any] | str,
        *,
        bump: Bump | None = None,
        notes: str = "",
        allow_breaking: bool = False,
    ) -> Contract:
        """Creates the next version of a contract. Raises `Refused` if that would break its consumers.

        A `Contract` that still has the stored version gets the next patch version, unless `bump` says otherwise.
        """
        if bump is None and isinstance(contract, Contract):
            stored = await self._get(contract.id)
            bump = "patch" if stored is not None and stored["version"] == contract.version else None
        options = {"mode": "update", "bump": bump, "notes": notes, "allow_breaking": allow_breaking}
        return await self._store(contract, options)

    @operation
    async def push(
        self,
        contract: Contract | Mapping[str, Any] | str,
        *,
        bump: Bump | None = None,
        notes: str = "",
        allow_breaking: bool = False,
        dry_run: bool = False,
    ) -> Item:
        """Creates a contract or its next version, and returns `id`, `version`, `changes` and `findings`."""
        options = {"bump": bump, "notes": notes, "allow_breaking": allow_breaking, "dry_run": dry_run}
        return await self._push(contract, options)

    @operation
    async def get(self, contract_id: str) -> Contract | None:
        """The current version of a contract."""
        item = await self._get(contract_id)
        return None if item is None else stored_contract(item)

    @operation
    async def delete(self, contract_id: str) -> bool:
        """Retires a contract, which frees its name, and returns whether it existed. It stays readable."""
        try:
            await self._act(contract_id, "delete")
        except NotFound:
            return False
        return True

    @operation
    async def list(
        self,
        limit: int = 50,
        offset: int = 0,
        status: str | None = None,
        schema_name: str | None = None,
        owner: str | None = None,
        has_pii: bool | None = None,
    ) -> tuple[builtins.list[Contract], int]:
        """Contracts without their schemas, the most recently changed first."""
        filter = {"status": status, "schema_name": schema_name, "owner": owner, "has_pii": has_pii}
        items, total = await self._list(filter, limit, offset)
        return [stored_contract(item, is_summary=True) for item in items], total

    @operation
    async def search(self, query: str, limit: int = 50) -> builtins.list[Item]:
        """Up to 100 contracts that contain any of the words, the best matches first."""
        hits, _ = await self._query("SearchContracts", words=query, limit=non_negative("limit", limit))
        return hits[:limit]

    @operation
    async def get_version(self, contract_id: str, version: str) -> Item | None:
        """A version, with the contract as of that version in `document`."""
        return await self._get(f"{contract_id}@{version}", "versions")

    @operation
    async def list_versions(self, contract_id: str, limit: int = 50, offset: int = 0) -> Items:
        """The versions without their contents, newest first."""
        return await self._list({"contract_id": contract_id}, limit, offset, "versions")

    @operation
    async def diff(self, contract_id: str, earlier: str, later: str = "") -> Item:
        """The differences between two versions. `later` defaults to the current version."""
        return await self._query_one("DiffContract", **{"id": contract_id, "from": earlier, "to": later})

    @operation
    async def act(self, contract_id: str, action: Mapping[str, Any]) -> Contract:
        """Changes status or review, or rolls back: for example `{"set_status": "active"}`."""
        return stored_contract(await self._act(contract_id, action))

    async def _push(self, contract: object, options: Item) -> Item:
        if isinstance(contract, Contract):
            if contract._is_summary:
                raise invalid("contract", "comes from list(), which leaves out its schemas; get() it, and change that")
            contract = contract.to_dict()
        if not isinstance(contract, (str, Mapping)):
            raise wrong_type("contract", "a Contract, a dict or a str", contract)
        contract_text = contract if isinstance(contract, str) else _json.dumps("contract", contract)
        return dict(
            await self._execute("PushContract", contract=contract_text, how_json=_json.dumps("options", options))
        )

    async def _store(self, contract: object, options: Item) -> Contract:
        pushed = await self._push(contract, options)
        fresh = {"linearizable": True}
        return stored_contract(
            await self._query_one("GetRegistryItem", repository=self._name, id=pushed["id"], read=fresh)
        )


class SchemaCatalog(Repository[M]):
    """The schemas that contracts describe."""

    _name = "schemas"

    @operation
    async def find_schemas(self, /, limit: int = 50, offset: int = 0, **filter: Any) -> Items:
        """Schemas by `name`, `physical_name`, `field_name`, `has_pii` or `contract_id`."""
        return await self._list(filter, limit, offset)

    @operation
    async def get_contracts_by_schema(self, name: str) -> list[str]:
        """The ids of the contracts that describe a schema with this name."""
        contracts, _ = await self._list({"schema_name": text("name", name)}, 2**32, 0, "contracts")
        return sorted({contract["id"] for contract in contracts})

    @operation
    async def rebuild_catalog(self) -> int:
        """Rebuilds the catalog from the contracts, and returns the number of schemas."""
        return int(await self._execute("RebuildCatalog"))


class ListableRepository(Repository[M]):
    """A repository whose items can be listed, filtered by their members."""

    @operation
    async def list(self, /, limit: int = 50, offset: int = 0, **filter: Any) -> Items:
        """Lists items, newest first (comments: oldest first). The filter names members, such as `contract_id`."""
        return await self._list(filter, limit, offset)


class ItemRepository(ListableRepository[M]):
    """A repository whose items are created from dicts, and read by their ids."""

    @operation
    async def create(self, item: Mapping[str, Any]) -> Item:
        """Stores an item, and returns it with its id and timestamps."""
        return await self._create(item)

    @operation
    async def get(self, id: str) -> Item | None:
        """The item with this id."""
        return await self._get(id)


class Validations(ListableRepository[M]):
    """The results of validating data against contracts."""

    _name = "validations"

    @operation
    async def record(self, record: Mapping[str, Any]) -> Item:
        """Stores a result."""
        return await self._create(record)

    @operation
    async def get_stats(self, contract_id: str, days: int = 30) -> Item:
        """Statistics for the results of the last `days` days."""
        return await self._query_one("GetValidationStatistics", contract_id=contract_id, days=days)


class Runs(ItemRepository[M]):
    """Runs of pipelines."""

    _name = "runs"

    @operation
    async def update_status(self, id: str, status: str, result: object = None) -> Item:
        """Changes the status of a run, and its result if one is given."""
        return await self._act(id, {"set_status": {"status": status, "result": result}})


class Issues(ItemRepository[M]):
    """Problems with data."""

    _name = "issues"

    @operation
    async def update(self, id: str, members: Mapping[str, Any]) -> Item:
        """Changes some members of an issue."""
        return await self._act(id, {"update": members})

    @operation
    async def resolve(self, id: str, resolution: str, notes: str = "") -> Item:
        """Resolves an issue as `fixed`, `wont_fix`, `false_positive` or `deferred`."""
        return await self._act(id, {"resolve": {"resolution": resolution, "notes": notes}})


class Comments(ItemRepository[M]):
    """Comments on contracts."""

    _name = "comments"

    @operation
    async def update(self, id: str, content: str) -> Item:
        """Replaces the text of a comment."""
        return await self._act(id, {"update": {"content": content}})

    @operation
    async def add_reaction(self, id: str, reaction: str) -> Item:
        """Adds your reaction to a comment."""
        return await self._act(id, {"react": {"reaction": reaction}})

    @operation
    async def delete(self, id: str) -> bool:
        """Deletes a comment permanently, and returns whether it existed."""
        request = {"by": self._by, "repository": self._name, "id": id}
        return await self._link.call_if_found("Registry/DeleteRegistryItem", request) is not None


class Approvals(ListableRepository[M]):
    """Requests to approve contracts."""

    _name = "approvals"

    @operation
    async def create_request(self, contract_id: str, approvers: Iterable[str], notes: str = "") -> Item:
        """Requests approval. The contract becomes active when all approvers have approved."""
        return await self._create(
            {"contract_id": contract_id, "approvers": as_list("approvers", approvers), "notes": notes}
        )

    @operation
    async def get_request(self, id: str) -> Item | None:
        """The request with this id."""
        return await self._get(id)

    @operation
    async def approve(self, id: str, comments: str = "") -> Item:
        """Approves a request as one of its approvers."""
        return await self._act(id, {"approve": {"comments": comments}})

    @operation
    async def reject(self, id: str, reason: str) -> Item:
        """Rejects a request as one of its approvers, which settles the request."""
        return await self._act(id, {"reject": {"reason": reason}})


class Registry(Handle[M]):
    """All repositories."""

    def __init__(self, link: Link[M], by: str = "") -> None:
        super().__init__(link)
        self.contracts = Contracts(link, by)
        self.schema_catalog = SchemaCatalog(link, by)
        self.validations = Validations(link, by)
        self.runs = Runs(link, by)
        self.issues = Issues(link, by)
        self.comments = Comments(link, by)
        self.approvals = Approvals(link, by)

    def acting_as(self, name: str) -> Registry[M]:
        """Returns a handle that makes changes on behalf of another user. With TLS that needs `admin registry`."""
        return Registry(self._link, text("name", name))
