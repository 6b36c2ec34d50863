"""The contract registry: its repositories, and the abstract classes that they implement."""

import inspect
from unittest.mock import AsyncMock

import pytest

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


async def test_the_storage_implements_the_abstract_classes(storage):
    repositories = {
        "contracts": registry.ContractRepository,
        "schema_catalog": registry.SchemaCatalogRepository,
        "validations": registry.ValidationRecordRepository,
        "runs": registry.RunRepository,
        "issues": registry.IssueRepository,
        "comments": registry.CommentRepository,
        "approvals": registry.ApprovalRepository,
    }
    assert isinstance(storage, registry.StorageBackend)
    assert registry.StorageBackend.__abstractmethods__ == {*repositories, "close"}
    assert registry.ContractRepository.__abstractmethods__ == {"create", "get", "update", "delete", "list", "search"}
    for name, abstract in repositories.items():
        assert isinstance(getattr(storage, name), abstract)
        for method in abstract.__abstractmethods__:
            assert inspect.iscoroutinefunction(getattr(getattr(storage, name), method))
    for method in registry.ContractRepository.__abstractmethods__:
        wanted = arguments(getattr(registry.ContractRepository, method))
        assert arguments(getattr(type(storage.contracts), method))[: len(wanted)] == wanted


def arguments(function):
    return [(argument.name, argument.default) for argument in inspect.signature(function).parameters.values()]


async def test_the_environment_takes_the_place_of_an_address_of_mongodb(storage, meshstore_node, monkeypatch):
    tides = await storage.contracts.create(contract("tides", "height"))
    monkeypatch.setenv("MESHSTORE_ENDPOINTS", meshstore_node.endpoint)
    moved = await create_storage(Settings(mongodb_uri="mongodb://former-host"))
    assert await moved.contracts.get(tides.id) == tides
    await moved.close()


async def test_a_repository_of_your_own_must_have_all_methods():
    class Shelf(registry.ContractRepository):
        async def get(self, contract_id):
            return contract(contract_id)

    with pytest.raises(TypeError, match="search"):
        Shelf()
    others = {name: AsyncMock() for name in Shelf.__abstractmethods__}
    whole = type("WholeShelf", (Shelf,), others)()
    assert (await whole.get("tides")).to_dict()["name"] == "tides"


async def test_contracts_and_schemas_are_found_by_each_filter(storage):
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
    (summary,), _ = await contracts.list()
    with pytest.raises(meshstore.InvalidArgument, match="comes from list"):
        await contracts.update(summary, allow_breaking=True)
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
