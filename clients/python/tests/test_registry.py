"""Every code block of documents/registry-storage.rst, and the repositories that it only names."""

import inspect
import sys
from abc import ABC, abstractmethod
from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock

import pytest
from examples import TESTS, Script

import meshstore
from meshstore import registry
from meshstore.registry import Contract, Settings, create_storage


def contract(name, *fields, **sections):
    properties = [{"name": field, "logicalType": "string"} for field in fields]
    return Contract(name=name, document={"schema": [{"name": f"{name}_table", "properties": properties}], **sections})


@pytest.fixture
async def storage(meshstore_node):
    storage = await create_storage(Settings(meshstore_node.url))
    yield storage
    await storage.close()


async def test_every_python_block(storage, meshstore_node, monkeypatch, capsys):
    for module, ours in {"storage": registry, "config": registry, "storage.base": registry.base}.items():
        monkeypatch.setitem(sys.modules, f"griot_registry.{module}", ours)
    monkeypatch.setenv("MESHSTORE_ENDPOINTS", meshstore_node.endpoint)
    script = Script(TESTS / "documents/registry-storage.rst")
    names = {"ABC": ABC, "abstractmethod": abstractmethod, "Contract": Contract, "pytest": pytest}

    await script.run("class StorageBackend(ABC)", names)
    assert names["StorageBackend"].__abstractmethods__ == registry.StorageBackend.__abstractmethods__
    await script.run("class ContractRepository(ABC)", names)
    assert names["ContractRepository"].__abstractmethods__ == registry.ContractRepository.__abstractmethods__
    for method in names["ContractRepository"].__abstractmethods__:
        wanted = arguments(getattr(names["ContractRepository"], method))
        assert arguments(getattr(registry.ContractRepository, method)) == wanted
        assert arguments(getattr(type(storage.contracts), method))[: len(wanted)] == wanted

    await storage.contracts.create(contract("events", "user"))
    await storage.contracts.create(contract("orders", "total"))
    await (await script.run("async def main", names))["main"]()
    assert capsys.readouterr().out == "Found 2 contracts\nSearch found 1 results\n"

    await script.run("class PostgresContractRepository", names)
    pool, first = MagicMock(), contract("first")
    connection = pool.acquire().__aenter__.return_value = AsyncMock()
    await completed(names["PostgresContractRepository"])(pool).create(first)
    assert connection.execute.await_args.args[1:] == (first.id, "first", first.to_dict())

    await script.run("class InMemoryContractRepository", names)
    names["InMemoryStorage"] = lambda: SimpleNamespace(contracts=completed(names["InMemoryContractRepository"])())
    await names["test_create_contract"](names["mock_storage"].__wrapped__())
    await names["test_create_contract"](storage)
    assert not script.unused


def arguments(function):
    return [(argument.name, argument.default) for argument in inspect.signature(function).parameters.values()]


def completed(sketch):
    """The class with the methods that its example leaves out."""
    assert sketch.__abstractmethods__
    return type(sketch.__name__, (sketch,), dict.fromkeys(sketch.__abstractmethods__))


async def test_what_the_indexes_of_the_javascript_blocks_are_for(storage):
    users = await storage.contracts.create(contract("users", "email", team={"name": "ada"}, tags=["PII"]))
    await storage.contracts.create(contract("orders", "total"))
    with pytest.raises(meshstore.AlreadyExists, match="names are unique"):
        await storage.contracts.create(contract("users"))
    await storage.contracts.act(users.id, {"set_status": "active"})
    for filter in ({"status": "active"}, {"owner": "ada"}, {"schema_name": "users_table"}):
        found, total = await storage.contracts.list(**filter)
        assert ([one.id for one in found], total) == ([users.id], 1)
    assert [hit["contract_id"] for hit in await storage.contracts.search("email")] == [users.id]
    for filter in ({"contract_id": users.id}, {"name": "users_table"}, {"has_pii": True}, {"field_name": "email"}):
        assert [one["name"] for one in (await storage.schema_catalog.find_schemas(**filter))[0]] == ["users_table"]
    assert await storage.schema_catalog.get_contracts_by_schema("users_table") == [users.id]
    assert await storage.schema_catalog.rebuild_catalog() == 2


async def test_the_life_of_a_contract(storage):
    contracts = storage.contracts
    assert isinstance(contracts, registry.ContractRepository)
    users = await contracts.create(contract("users", "email"))
    assert await contracts.get(users.id) == users
    users.document["schema"][0]["properties"].append({"name": "age", "logicalType": "integer"})
    users = await contracts.update(users)
    assert users.version == "1.0.1"
    users.document["schema"][0]["properties"].pop(0)
    with pytest.raises(meshstore.Refused, match="email"):
        await contracts.update(users)
    assert (await contracts.push(users, bump="major", allow_breaking=True))["version"] == "2.0.0"
    assert (await contracts.list_versions(users.id))[1] == 3
    assert (await contracts.get_version(users.id, "1.0.0"))["document"]["name"] == "users"
    assert len((await contracts.diff(users.id, "1.0.1"))["changes"]) == 1
    assert [await contracts.delete(users.id), await contracts.delete("none")] == [True, False]
    assert await contracts.get("none") is None


def test_the_other_repositories(meshstore_client):
    repositories = meshstore_client.registry.acting_as("ada")
    of = {"contract_id": repositories.contracts.create(contract("users", "email")).id}
    for n in range(120):
        repositories.validations.record({**of, "passed": n % 2 == 0})
    assert [len(repositories.validations.list(limit, 5, **of)[0]) for limit in (0, 110, 500)] == [0, 110, 115]
    assert repositories.validations.get_stats(of["contract_id"])["failed_runs"] == 60
    run = repositories.runs.create(of)
    assert repositories.runs.update_status(run["id"], "completed", {"rows": 3}) == repositories.runs.get(run["id"])
    issue = repositories.issues.create({**of, "title": "gaps"})
    assert repositories.issues.update(issue["id"], {"severity": "critical"})["severity"] == "critical"
    assert repositories.issues.resolve(issue["id"], "fixed")["resolved_by"] == "ada"
    comment = repositories.comments.create({**of, "content": "a"})["id"]
    assert repositories.comments.update(comment, "b")["content"] == "b"
    assert repositories.comments.add_reaction(comment, "+1")["reactions"] == {"+1": ["ada"]}
    assert [repositories.comments.delete(comment) for _ in range(2)] == [True, False]
    bob = repositories.acting_as("bob").approvals
    request = repositories.approvals.create_request(of["contract_id"], ["bob"])["id"]
    assert bob.reject(request, "no")["status"] == bob.get_request(request)["status"] == "rejected"
    assert bob.approve(repositories.approvals.create_request(of["contract_id"], ["bob"])["id"])["status"] == "approved"


@pytest.mark.parametrize(
    ("settings", "reason"),
    [(Settings("mongodb://u:secret@db"), "names MongoDB"), (Settings(mongodb_database="other"), "one registry")],
)
async def test_settings_that_cannot_be_honoured_are_refused(settings, reason):
    with pytest.raises(meshstore.InvalidArgument, match=reason) as raised:
        await create_storage(settings)
    assert "secret" not in f"{raised.value} {settings}"
