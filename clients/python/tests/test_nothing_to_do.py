"""A call with nothing to do, and a look into what nobody has written, is no error."""

from meshstore import BulkWriteResult, Updated


def test_a_namespace_that_does_not_exist_is_empty(db, things, values):
    assert (values.get("a", 1), values.entry("a"), values.has("a"), values.delete("a")) == (1, None, False, False)
    assert (values.keys().to_list(), values.find({}).to_list(), values.count({})) == ([], [], 0)
    assert (values.get_many(["a"]), values.delete_many(["a"]), values.time_to_live("a")) == ({}, 0, None)
    assert (values.get_many([]), values.delete_many([]), values.count({"a": {"$in": []}})) == ({}, 0, 0)
    assert next(values.watch(current=True)).kind == "current"
    revision = things.replace("a", {}, upsert=True)
    assert min(values.put_many({}), values.clear()) >= revision
    assert values.name not in db.namespaces()


def test_collections(db, things):
    assert (things.insert_many([]), things.distinct("a", {}), things.aggregate([]).to_list()) == ([], [], [])
    assert (things.delete({}), things.delete_in_batches({}), things.find_and_update({}, {"a": 1})) == (0, 0, None)
    assert things.bulk_write([]) == BulkWriteResult()
    before = things.entry(things.insert({}))
    for update in (things.update, things.update_one, things.update_in_batches):
        assert update({}, {}) == update({}, {"$set": {}}) == Updated(1, 0)
    assert db.transact(lambda tx: tx.namespace().delete_many([])) == 0
    assert things.entry(before.key) == before


def test_mailboxes(db, name):
    revision = db.state.put(name, "a")
    box = db.mailbox(name)
    none = box.receive(10, timeout=0)
    assert (none, box.send_many([]), box.commit(none).sent, box.dead_letters().to_list()) == ([], [], [], [])
    assert min(box.ack(none), box.nack(none), box.reject(none, "bad"), box.extend(none)) >= revision
    assert (box.redrive([]), box.redrive_all(), box.status().depth) == (0, 0, 0)


def test_meshes(db, name):
    topology = db.topology
    mesh, node = topology.seed_mesh(
        {"mesh_name": name, "allow_join": "CLOSED"}, {"node_name": name, "ip_address": "10.0.0.1"}
    )
    assert (topology.routes_of(node), topology.presence(name)["presence"]) == ([], None)
    assert topology.diff(topology.modify_mesh(mesh), topology.modify_node(mesh, node)) == []
    found = topology.paths(name, to=[])
    assert (found.paths, found.unreachable) == ({}, [])
    with db.engine(name, name) as engine:
        assert engine.report_links({}).unknown_peers == []


def test_a_new_cluster(meshstore_client):
    db = meshstore_client
    lists = [db.collections(), db.state.entries(), db.config.keys(), db.messages.find(), db.mailboxes.list()]
    lists += [db.topology.meshes(), db.topology.regions(), db.topology.history()]
    assert [item for items in lists for item in items] == []
    registry = db.registry
    assert (db.lock("a").holder(), registry.contracts.get("a"), registry.runs.get("a")) == (None, None, None)
    assert registry.contracts.list() == registry.issues.list() == registry.schema_catalog.find_schemas() == ([], 0)
    assert registry.contracts.search("orders") == registry.schema_catalog.get_contracts_by_schema("a") == []
    assert (registry.comments.delete("a"), registry.schema_catalog.rebuild_catalog()) == (False, 0)
