"""`AOLDataClient` and manifests, as the services of a harbour would use them."""

import asyncio
import json
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

import meshstore
from meshstore.data_client import AOLDataClient, CollectionNotFoundError, DataClientError, PermissionDeniedError

MANIFEST = """
apiVersion: v1
kind: AOLService
metadata: {name: harbour, version: 3.2.0}
spec:
  dataRequirements:
    enabled: true
    collections:
      - {name: berths}
      - name: arrivals
        schemaHint: {ship: string, docked: datetime}
        indexes: [{fields: [docked], type: descending}]
    accessRequests:
      - {collection: customs.clearances, permission: read, reason: to know who may unload}
"""


@pytest.fixture
async def harbour(node, name):
    async with AOLDataClient(aol_core_endpoint=node.endpoint, service_name=name) as client:
        await client.request_collection(name="arrivals", schema_hint={"ship": "string", "tons": "number"})
        yield client


async def test_documents_are_inserted_found_changed_and_deleted(harbour):
    ships = [("Alk", 900, "2026-03-02"), ("Brant", 4200, "2026-03-04"), ("Curlew", 7100, "2026-03-05")]
    ids = [
        await harbour.insert(collection="arrivals", document={"ship": ship, "tons": tons, "docked": day})
        for ship, tons, day in ships
    ]
    assert [arrival["_id"] for arrival in await harbour.query("arrivals")] == ids
    heavy = await harbour.query(
        collection="arrivals",
        filters={"tons": {"$gt": 1000}, "docked": {"$gte": "2026-03-03"}},
        projection=["ship"],
        sort={"docked": "desc"},
    )
    assert heavy == [{"_id": ids[2], "ship": "Curlew"}, {"_id": ids[1], "ship": "Brant"}]
    assert await harbour.update(collection="arrivals", filters={"ship": "Alk"}, update_data={"unloaded": True}) == 1
    assert [arrival["ship"] for arrival in await harbour.query("arrivals", {"unloaded": True})] == ["Alk"]
    assert await harbour.delete(collection="arrivals", filters={"docked": {"$lt": "2026-03-05"}}) == 2


async def test_a_query_returns_100_documents_and_pages_with_skip(harbour):
    ids = await asyncio.gather(*(harbour.insert("arrivals", {"number": n}) for n in range(130)))
    assert len(await harbour.query("arrivals")) == 100
    pages = [await harbour.query("arrivals", limit=60, skip=skip, sort={"number": "asc"}) for skip in (0, 60, 120, 180)]
    assert [len(page) for page in pages] == [60, 60, 10, 0]
    assert [arrival["_id"] for page in pages for arrival in page] == ids


async def test_a_collection_exists_once_it_is_requested(harbour, db, name):
    with pytest.raises(CollectionNotFoundError, match="Collection 'tugs' not found"):
        await harbour.query("tugs")
    indexes = [{"fields": ["built"], "type": "descending"}, {"fields": ["port", "built"], "type": "compound"}]
    assert await harbour.request_collection("tugs", indexes=indexes) == f"{name}.tugs"
    assert await harbour.request_collection("tugs") == f"{name}.tugs"
    assert await harbour.query("tugs") == []
    [tugs] = [one for one in db.collections() if one["name"] == f"{name}.tugs"]
    assert [index["index"]["name"] for index in tugs["indexes"]] == ["built_-1", "port_1_built_1"]


async def test_another_service_has_the_access_that_it_was_granted(harbour, node, name):
    arrivals = f"{name}.arrivals"
    await harbour.insert("arrivals", {"ship": "Alk"})
    async with AOLDataClient(node.endpoint, "pilots") as pilots:
        with pytest.raises(PermissionDeniedError, match=f"Permission denied for collection '{arrivals}'"):
            await pilots.query(arrivals)
        await harbour.grant_access(collection="arrivals", target_service="pilots")
        assert len(await pilots.query(arrivals)) == 1
        with pytest.raises(PermissionDeniedError):
            await pilots.insert(arrivals, {"ship": "Brant"})
        await harbour.grant_access("arrivals", "pilots", permission="write")
        assert await pilots.insert(arrivals, {"ship": "Brant"})
        await harbour.revoke_access("arrivals", "pilots")
        with pytest.raises(PermissionDeniedError):
            await pilots.query(arrivals)


async def test_unit_tests_of_a_service_can_replace_the_stub():
    client = AOLDataClient("127.0.0.1:1", "harbour")
    client._stub = AsyncMock(**{"StoreData.return_value": SimpleNamespace(document_id="invented")})
    assert await client.insert("arrivals", {"ship": "Alk"}) == "invented"


def test_a_manifest_declares_collections_and_asks_for_access(meshstore_client):
    harbour = meshstore_client.as_service("harbour")
    applied = harbour.apply_manifest(MANIFEST)
    assert [(one["created"], one["error"]) for one in applied["collections"]] == [(True, "")] * 2
    [request] = applied["requests"]
    assert (request["collection"], request["state"]) == ("customs.clearances", "REQUEST_STATE_PENDING")

    def dropped_by(arrivals, **options):
        spec = {"dataRequirements": {"enabled": True, "collections": [{"name": "arrivals", **arrivals}]}}
        metadata = {"name": "harbour", "version": "3.3.0"}
        manifest = {"apiVersion": "v1", "kind": "AOLService", "metadata": metadata, "spec": spec}
        return harbour.apply_manifest(manifest, **options)["collections"][0]["dropped_indexes"]

    assert dropped_by({"description": "no word of indexes"}) == []
    assert dropped_by({"indexes": []}) == []
    assert dropped_by({"indexes": []}, allow_removal=True) == ["docked_-1"]


async def test_the_audit_trail_tells_who_asked_what(tmp_path):
    with meshstore.testing.LocalCluster(tmp_path, config='[audit]\nreads = "sync"') as node:
        client = AOLDataClient(node.endpoint, "harbour")
        await client.request_collection("arrivals")
        for flag in ("NL", "NL", "PT"):
            await client.insert("arrivals", {"flag": flag})
        await client.query("arrivals", {"flag": "NL"})
        [audited] = node.connect().call("Audit/List", {"operation": "find"})["operations"]
    assert (audited["service"], audited["collection"], audited["count"]) == ("harbour", "harbour.arrivals", 2)
    assert list(json.loads(audited["filter"])) == ["flag"]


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
    with pytest.raises(DataClientError, match="Database operation failed: invalid document: must be a dict, not set"):
        await client.insert("users", {"email"})
    with pytest.raises(DataClientError, match="filter: must be a dict, not NoneType"):
        await client.delete("users", None)
    with pytest.raises(DataClientError, match=r"indexes\.type"):
        await client.request_collection("users", indexes=[{"fields": ["a"], "type": "hashed"}])
