import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import asdict
from datetime import datetime, timedelta, timezone
from decimal import Decimal

import pytest

import meshstore
from meshstore import Message


def test_values(db, values):
    revision = values.put("bytes", b"\xff")
    values.put_many({"null": None, "a*": "text", "ab": {"n": 1}, "ac": {"n": 2}})
    assert values.get_many(["bytes", "null", "none"]) == {"bytes": b"\xff", "null": None}
    assert (values.keys("a*").to_list(), values.has("null"), values.count({})) == (["a*"], True, 5)
    either = {"$or": [{"n": 1}, {"n": {"$gt": 1, "$lt": 3}}], "$not": {"$key": {"$startsWith": "b"}}}
    assert [entry.key for entry in values.find(either, sort="-n")] == ["ac", "ab"]
    with pytest.raises(meshstore.DuplicateKey):
        values.put("bytes", 1, overwrite=False)
    values.put("bytes", 1, if_revision=revision)
    with pytest.raises(meshstore.ConditionFailed):
        values.delete("bytes", if_revision=revision)
    assert (values.entry("bytes").version, values.delete_many(["ab", "none"])) == (2, 1)
    assert values.name in db.namespaces()
    values.clear()
    assert values.count({}) == 0


def test_a_prefix_is_deleted_and_nothing_else(db, values):
    assert values.delete_prefix("a*") == 0
    for part in range(2):
        values.put_many({f"a*{part}/{n}": n for n in range(700)})
    values.put_many({"a": 1, "ab": 2, "b": 3})
    assert values.delete_prefix("a*") == 1400
    with pytest.raises(meshstore.InvalidArgument, match="clear"):
        values.delete_prefix("")
    with suppress(ZeroDivisionError), db.transaction() as tx:
        assert tx.namespace(values.name).delete_prefix("a") == 2
        raise ZeroDivisionError
    assert values.keys().to_list() == ["a", "ab", "b"]


def test_an_entry_is_a_plain_dataclass(values):
    values.put("k", 1)
    entry = values.entry("k")
    assert abs(entry.updated_at - datetime.now(timezone.utc)) < timedelta(hours=1)
    assert vars(entry) == vars(meshstore.Entry(**asdict(entry)))


def test_a_value_has_its_own_time_to_live(values):
    values.put_many({"long": 1, "kept": 2}, ttl=timedelta(hours=1))
    values.put("kept", 3)
    with values.watch() as changes:
        values.put("short", 4, ttl=0.05)
        assert [changes.next(120).kind for _ in range(2)] == ["put", "delete"]
    assert values.keys().to_list() == ["kept", "long"]
    assert 60 < values.time_to_live("long") <= 3600
    assert [values.time_to_live(key) for key in ("kept", "short")] == [None, None]


def test_increments_are_atomic_and_exact(values):
    with ThreadPoolExecutor(8) as threads:
        assert sorted(threads.map(lambda _: values.increment("hits", ttl=3600), range(40))) == list(range(1, 41))
    assert values.increment("hits", -50, ttl=9000) == -10
    assert values.time_to_live("hits") <= 3600
    values.put_many({"money": Decimal("0.10"), "text": "1"})
    assert repr(values.increment("money", Decimal("0.20"))) == repr(values.get("money")) == "Decimal('0.30')"
    with pytest.raises(meshstore.Refused):
        values.increment("text")
    assert values.get("text") == "1"


@pytest.mark.parametrize(
    ("filter", "found"),
    [
        ({"n": {"$ne": 1}}, "missing null two"),
        ({"n": {"$nin": [2, None]}}, "list one"),
        ({"n": None}, "missing null"),
        ({"n": 1}, "list one"),
        ({"n": {"$not": {"$gt": 1}}}, "missing null one"),
        ({"$nor": [{"n": 1}, {"n": 2}]}, "missing null"),
        ({"items.sku": "a"}, "missing"),
    ],
)
def test_a_filter_means_the_same_on_a_namespace_and_on_a_collection(values, things, filter, found):
    content = {"one": {"n": 1}, "two": {"n": 2}, "null": {"n": None}, "list": {"n": [1, 3]}}
    content["missing"] = {"items": [{"sku": "a"}]}
    values.put_many(content)
    things.insert_many({"_id": key, **value} for key, value in content.items())
    assert [entry.key for entry in values.find(filter)] == found.split()
    assert [thing["_id"] for thing in things.find(filter)] == found.split()


@pytest.mark.parametrize("part", ["state", "routes", "config", "node_states"])
def test_records(db, name, part):
    records = getattr(db, part)
    value = b"\x00" if part == "state" else {"a": [1]}
    with records.watch(name) as changes:
        revision = records.put(name, value)
        assert next(changes) == meshstore.Change("put", revision, name, value)
    assert (records.get(name), records.entry(name).revision) == (value, revision)
    assert name in records.keys().to_list()
    if part in ("state", "routes"):
        assert [entry.value for entry in records.entries(name)] == [value]
    assert [records.delete(name), records.delete(name), records.get(name)] == [True, False, None]


def test_messages_of_any_size(db, name):
    small = Message(f"{name}-1", "a", name, b"hi", -1)
    large = Message(f"{name}-2", "b", name, os.urandom(3 << 20), 2)
    with db.messages.watch(prefix=name) as changes:
        db.messages.put(small)
        db.messages.put(large)
        assert [next(changes).value.content for _ in range(2)] == [b"hi", None]
    assert [db.messages.get(small.id), db.messages.get(large.id)] == [small, large]
    assert db.messages.find(receiver=name, until=0).to_list() == [small]
    [listed] = db.messages.find(receiver=name, sender="b")
    with pytest.raises(meshstore.UnsupportedType, match="content"):
        db.messages.put(listed)
    assert [db.messages.delete(large.id), db.messages.get(large.id)] == [True, None]


def test_topology(meshstore_client):
    topology = meshstore_client.topology
    changes = topology.watch()
    region = topology.because("a test", author="ada").add_region(region_name="eu", latitude=50)
    assert next(changes).value["author"] == "ada"
    mesh, a = topology.seed_mesh({"mesh_name": "m", "join_key": "k"}, {"node_name": "a", "ip_address": "10.0.0.1"})
    with pytest.raises(meshstore.PermissionDenied):
        topology.join_mesh(mesh, node_name="b", ip_address="10.0.0.2")
    b = topology.join_mesh(mesh, join_key="k", node_name="b", ip_address="10.0.0.2")
    topology.add_route(mesh, a, b)
    topology.modify_route(mesh, a, b, cost=7)
    topology.modify_node(mesh, b, region_id=region)
    topology.modify_region(region, region_location="Paris")
    whole = topology.modify_mesh(mesh, mesh_description="d")
    assert (topology.routes_of(a)[0]["cost"], topology.node(name="b")["region_id"]) == (7, region)
    assert (next(topology.regions())["region_location"], topology.mesh(mesh)["mesh_description"]) == ("Paris", "d")
    topology.report_applied(a, whole)
    assert [topology.applied(mesh, node_ids=ids)["converged"] for ids in ([a], [])] == [True, False]

    topology.delete_route(mesh, a, b)
    topology.evict_node(mesh, b, reason="gone")
    topology.delete_region(region)
    assert len(topology.diff(whole)) == len(topology.history(after=whole).to_list()) == 3
    topology.rollback(whole)
    topology.leave_mesh(mesh, a)
    assert [node["node_name"] for node in topology.nodes(mesh)] == ["b"]
    topology.delete_mesh(mesh)
    topology.confirm(topology.apply({"mesh": {"mesh_name": "n", "allow_join": "OPEN"}}, confirm_within=60)["revision"])
    assert [one["mesh_name"] for one in topology.meshes()] == ["n"]


def test_a_topology_is_applied_as_its_file_has_it(db, name):
    a, b = f"a.{name}", f"b.{name}"
    nodes = [{"name": node, "ip_address": "10.0.0.1", "port": "7", "status": "healthy"} for node in (a, b)]
    db.topology.apply({"mesh": {"name": name}, "nodes": nodes, "routes": [{"source": a, "target": b, "cost": 3}]})
    [mesh] = [mesh for mesh in db.topology.meshes() if mesh["mesh_name"] == name]
    assert mesh["allow_join"] == "CLOSED"
    stored = [(node["port"], node["status"]) for node in db.topology.nodes(mesh["mesh_id"])]
    assert stored == [(7, "STATUS_HEALTHY")] * 2
    assert db.topology.paths(a, assume_up=True).paths[b].cost == 3
    assert db.topology.apply({"mesh": {"name": name}})["edits"] == []


@pytest.mark.parametrize(
    ("call", "reason"),
    [
        (lambda db: db.topology.apply({"mesh": {"name": "m"}, "nodes": [{"nam": "a"}]}), "nodes.0..nam: unknown field"),
        (lambda db: db.topology.apply({"mesh": {"name": "m", "allow_join": "all"}}), "mesh.allow_join: must be open"),
        (lambda db: db.state.put(1, "a"), "key: must be a str, not int"),
        (lambda db: db.state.put("a", 1), "value: must be bytes or a str, not int"),
        (lambda db: db.state.put("", "a"), "key"),
        (lambda db: db.state.get("\ud800"), "lone surrogates"),
        (lambda db: db.state.put("a", "b", lease=-1), "lease: must be from 0"),
        (lambda db: db.state.put("a", bytes(2 << 20)), "value"),
        (lambda db: db.state.keys(None), "prefix: must be a str"),
        (lambda db: db.namespace(None), "namespace: must be a str"),
        (lambda db: db.namespace("").clear(), "namespace: must not be empty"),
        (lambda db: db.namespace().get_many("abc"), "keys: must be a list, not str"),
        (lambda db: db.namespace().put("a", 1, overwrite="no"), "overwrite: must be a bool"),
        (lambda db: db.namespace().count({"a": {"$like": "b"}}), r"\$like: is not an operator"),
        (lambda db: db.namespace().count({"a": {"$not": 1}}), r"\$not: must be a JSON object"),
        (lambda db: db.namespace().put("a", 1, ttl=0), "ttl: must be more than 0"),
        (lambda db: db.namespace().increment("a", "1"), "by: must be an int"),
        (lambda db: db.namespace().increment("a", float("inf")), "by: JSON has no inf"),
        (lambda db: db.collection("c").find({}, fields={"a": "0"}), r"fields\.a: must be 1"),
        (lambda db: db.collection("c").find({}, sort=("a", -1)), "sort: must be a list of names, or of pairs"),
        (lambda db: db.collection("c").aggregate({"$count": "n"}), "pipeline: must be a list"),
        (lambda db: db.collection("c").find({}, limit=-1), "limit: must be 0 or more"),
        (lambda db: db.collection("c").find({}, sort={"a": "up"}), r"sort\.a"),
        (lambda db: db.state.watch("a", prefix="b"), "cannot be combined"),
        (lambda db: db.lock("a", ttl=float("nan")), "ttl: must be 0 seconds or more"),
        (lambda db: db.lock("a", timeout="1s"), "timeout: must be seconds"),
        (lambda db: db.lease(0.1).acquire(), "ttl"),
        (lambda db: db.with_deadline(1000), "5 minutes"),
        (lambda db: db.transaction(isolation="none"), "isolation"),
        (lambda db: db.topology.add_region(name="a"), "name: is not a field of RegionFields"),
        (lambda db: db.call("Storage/Nothing"), "must name a call"),
        (lambda db: db.call("Watch/Watch"), "unary"),
        (lambda db: db.call("Storage/BeginTransaction", {"isolation": "x"}), "must be one of ISOLATION_"),
    ],
)
def test_bad_input_has_its_own_error(db, call, reason):
    with pytest.raises(meshstore.InvalidArgument, match=reason):
        call(db)


def test_a_request_that_contains_itself_is_refused(db):
    filter = {}
    filter["not"] = filter
    with pytest.raises(meshstore.InvalidArgument, match="nested too deeply"):
        db.call("Storage/Count", {"filter": filter})


def test_a_specification_without_a_list_removes_nothing(db, name):
    mesh = {"mesh_name": name, "allow_join": "CLOSED"}
    nodes = [{"fields": {"node_name": f"{letter}.{name}", "ip_address": "10.0.0.1"}} for letter in "ab"]
    db.topology.apply({"mesh": mesh, "nodes": nodes, "routes": [{"source": f"a.{name}", "target": f"b.{name}"}]})
    assert db.topology.apply({"mesh": mesh, "routes": None})["edits"] == []
    assert len(db.topology.apply({"mesh": mesh, "routes": []})["edits"]) == 1
