"""Every code block of documents/data-broker.md, in the order of the document."""

import asyncio
import json
import logging
import sys
import uuid
from datetime import datetime, timedelta
from types import MethodType, SimpleNamespace
from unittest.mock import AsyncMock

import pytest
import yaml
from examples import TESTS, Script, blocks

import meshstore
from meshstore import data_client
from meshstore.data_client import AOLDataClient, CollectionNotFoundError, DataClientError, PermissionDeniedError

DOCUMENT = TESTS / "documents/data-broker.md"
MANIFEST, ACCESS_REQUEST, INDEXES = (yaml.safe_load(block) for block in blocks(DOCUMENT, "yaml"))

pytestmark = pytest.mark.filterwarnings("ignore:datetime.datetime.utcnow")


@pytest.fixture
def _their_names(monkeypatch, meshstore_node):
    """The module that the examples import. The hosts that they name stand for the node of the test."""

    def local_client(aol_core_endpoint, service_name):
        assert aol_core_endpoint in ("aol-core:50051", "localhost:50051")
        return AOLDataClient(meshstore_node.endpoint, service_name)

    module = SimpleNamespace(**{**vars(data_client), "AOLDataClient": local_client})
    monkeypatch.setitem(sys.modules, "shared.utils.data_client", module)


@pytest.mark.usefixtures("_their_names")
async def test_every_python_block(meshstore_node, tmp_path, monkeypatch, caplog):
    script = Script(DOCUMENT)
    names = {"yaml": yaml, "uuid": uuid, "asyncio": asyncio, "datetime": datetime, "timedelta": timedelta}
    names.update(logger=logging.getLogger("service"), get_correlation_id=lambda: "c-1")
    await initialization(script, names, tmp_path)
    await basic_operations(script, names)
    await sharing(script, names, meshstore_node)
    await patterns(script, names)
    await practices(script, names, caplog)
    await security(script, names)
    await their_tests(script, names)
    await migration(script, names, monkeypatch)
    assert not script.unused


async def initialization(script, names, tmp_path):
    config = {"metadata": MANIFEST["metadata"], "spec": {"dataClient": {"aolCoreEndpoint": "aol-core:50051"}}}
    (tmp_path / "config.yaml").write_text(yaml.safe_dump(config))
    await script.run("class MyService", names)
    service = names["self"] = names["MyService"](tmp_path / "config.yaml")
    service._load_manifest = lambda: MANIFEST
    await service.initialize_collections()
    for collection in ("shared_cache", "cache", "config", "user_data"):
        assert await service.data_client.request_collection(collection) == f"my-service.{collection}"


async def basic_operations(script, names):
    client = names["self"].data_client
    await script.run("# Insert a single document", names)
    assert (await client.query("events"))[0]["_id"] == names["doc_id"]
    for value, day in [(50, 23), (150, 23), (250, 24), (350, 21)]:
        metric = {"metric_name": "response_time", "value": value, "timestamp": f"2025-11-{day}T00:00:00Z", "other": 1}
        await client.insert("metrics", metric)
    await script.run("# Simple query", names)
    assert [(found["value"], "other" in found) for found in names["results"]] == [(250, False), (150, False)]
    await client.insert("events", {"event_id": "12345", "timestamp": "2025-10-01T00:00:00Z"})
    assert (await script.run("# Update documents matching", names))["updated_count"] == 1
    assert (await script.run("# Delete documents matching", names))["deleted_count"] == 1


async def sharing(script, names, node):
    a, b = (SimpleNamespace(data_client=AOLDataClient(node.endpoint, name)) for name in ("service-a", "service-b"))
    for collection in ("events", "shared_cache"):
        await a.data_client.request_collection(collection)
    await a.data_client.insert("events", {"event_type": "error"})
    with pytest.raises(PermissionDeniedError, match=r"Permission denied for collection 'service-a\.events'"):
        await script.run("# Query another service's", {"self": b})
    await script.run("# Service A grants", {"self": a})
    assert len((await script.run("# Query another service's", {"self": b}))["events"]) == 1
    assert await AOLDataClient(node.endpoint, "service-c").insert("service-a.shared_cache", {"key": "k"})
    await a.data_client.revoke_access("events", "service-b")
    with pytest.raises(PermissionDeniedError):
        await b.data_client.query("service-a.events")


async def methods(script, names, text):
    """Runs a block that defines methods, and gives them to the service."""
    before = set(names)
    await script.run(text, names)
    for name in set(names) - before:
        setattr(names["self"], name, MethodType(names[name], names["self"]))
    return names["self"]


async def patterns(script, names):
    service = await methods(script, names, "async def store_metric")
    await service.store_metric("load", 0.5)
    assert [metric["value"] for metric in await service.get_recent_metrics("load")] == [0.5]

    await methods(script, names, "async def log_event")
    service.process_event = AsyncMock()
    event_id = await service.log_event("paid", {"order": 1})
    await service.replay_events(since="2025-01-01")
    assert [call.args[0]["event_id"] for call in service.process_event.await_args_list][-1] == event_id

    await methods(script, names, "async def get_with_cache")
    service._is_expired, service.fetch_expensive_data = lambda _: False, AsyncMock(return_value=42)
    assert [await service.get_with_cache("k"), await service.get_with_cache("k")] == [42, 42]
    service.fetch_expensive_data.assert_awaited_once()


async def practices(script, names, caplog):
    await script.run("# Internal collection name", names)
    service = await methods(script, names, "# Old documents")
    await service.process_event({"schema_version": 2})

    await script.run("except PermissionDeniedError", names)
    assert "Database operation failed: invalid document: must be a dict, not set" in caplog.text

    await methods(script, names, "async def bulk_insert")
    ids = await service.bulk_insert([{"event_type": "bulk", "timestamp": f"{n:03}"} for n in range(250)])
    await methods(script, names, "async def get_all_events")
    assert [event["_id"] for event in await service.get_all_events({"event_type": "bulk"})] == ids
    assert len(await service.data_client.query("events")) == 100


async def security(script, names):
    await script.run("# BAD: Storing", names)
    service = await methods(script, names, "async def store_user_input")
    service.validate_schema, service.sanitize = bool, dict
    await service.store_user_input({"name": "Ada"})
    assert [len(await service.data_client.query(name)) for name in ("config", "user_data")] == [2, 1]


async def their_tests(script, names):
    await script.run("Mock gRPC stub", names)
    await names["test_insert"](await names["data_client"].__wrapped__())
    await script.run("async def test_full_data_flow", names)
    await names["test_full_data_flow"]()

    with pytest.raises(CollectionNotFoundError, match="Collection 'my-collection' not found"):
        await names["self"].data_client.query("my-collection")
    await script.run("request_collection('my-collection')", names)
    assert await names["self"].data_client.query("my-collection") == []


async def migration(script, names, monkeypatch):
    # The code from before the migration talks to PostgreSQL, not to meshstore.
    monkeypatch.setitem(sys.modules, "asyncpg", AsyncMock())
    await script.run("import asyncpg", names)
    await script.run("await client.request_collection('events')", names, elided={"event_type": "migrated"})
    assert [event["event_type"] for event in names["results"]] == ["migrated"]


async def test_the_yaml_blocks(meshstore_node):
    async with meshstore.aio.connect(meshstore_node.url) as db:
        applied = await db.apply_manifest(blocks(DOCUMENT, "yaml")[0])
        assert [(one["created"], one["error"]) for one in applied["collections"]] == [(True, "")] * 2

        client = AOLDataClient(meshstore_node.endpoint, "service-a")
        await client.request_collection("events", indexes=INDEXES["indexes"])
        [events] = [one async for one in db.collections() if one["name"] == "service-a.events"]
        assert [index["index"]["name"] for index in events["indexes"]] == ["timestamp_1", "user_id_1_timestamp_1"]

        manifest = {**MANIFEST, "metadata": {"name": "service-b", "version": "1.0.0"}, "spec": ACCESS_REQUEST}
        manifest["spec"]["dataRequirements"]["enabled"] = True
        [request] = (await db.apply_manifest(manifest))["requests"]
        assert (request["collection"], request["state"]) == ("service-a.events", "REQUEST_STATE_PENDING")


async def test_the_audit_trail_has_what_the_json_block_shows(tmp_path):
    [shown] = map(json.loads, blocks(DOCUMENT, "json"))
    with meshstore.testing.LocalCluster(tmp_path, config='[audit]\nreads = "sync"') as node:
        client = AOLDataClient(node.endpoint, shown["service"])
        await client.request_collection("events")
        await asyncio.gather(*(client.insert("events", shown["filters"]) for _ in range(shown["result_count"])))
        await client.query("events", shown["filters"])
        [audited] = node.connect().call("Audit/List", {"operation": "find"})["operations"]
    assert (audited["service"], audited["collection"]) == (shown["service"], shown["collection"])
    assert (json.loads(audited["filter"]).keys(), audited["count"]) == (shown["filters"].keys(), shown["result_count"])


async def test_more_documents_than_a_transaction_holds(node, name, things):
    for _ in range(5):
        things.insert_many([{"n": 0}] * 820)
    async with AOLDataClient(node.endpoint, name) as client:
        assert await client.update("things", {}, {"$inc": {"n": 1}}) == 4100
        assert len(await client.query("things", {"n": 1}, limit=5000)) == 4100
        assert await client.delete("things", {"n": 1}) == 4100


async def test_every_failure_is_a_data_client_error(node, name):
    client = AOLDataClient(node.endpoint, name)
    await client.request_collection("users", indexes=[{"fields": ["email"], "type": "unique"}])
    await client.insert("users", {"email": "a"})
    with pytest.raises(DataClientError) as raised:
        await client.insert("users", {"email": "a"})
    assert isinstance(raised.value.__cause__, meshstore.DuplicateKey)
    with pytest.raises(DataClientError, match="filter: must be a dict, not NoneType"):
        await client.delete("users", None)
    with pytest.raises(DataClientError, match=r"indexes\.type"):
        await client.request_collection("users", indexes=[{"fields": ["a"], "type": "hashed"}])
