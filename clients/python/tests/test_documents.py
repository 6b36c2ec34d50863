from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal

import pytest

import meshstore
from meshstore import Index, Updated


def test_find_iterates_over_all_pages_of_one_revision(things):
    for start in (0, 1000, 2000):
        things.insert_many({"n": n} for n in range(start, min(start + 1000, 2300)))
    found = things.find({}, sort="n")
    assert next(found)["n"] == 0
    things.delete({"n": {"$gte": 2000}})
    assert [thing["n"] for thing in found] == list(range(1, 2300))
    part = things.find({}, sort={"n": "desc"}, skip=10, limit=1500, fields=["n"])
    assert [thing["n"] for thing in part] == list(range(1989, 489, -1))
    assert things.find({}, limit=0).to_list() == []


def test_pages_that_end_early_are_continued(things):
    for _ in range(6):
        things.insert({"text": "x" * 900_000})
    assert len(things.find({}, limit=5).to_list()) == 5
    assert len(things.aggregate([{"$limit": 5}]).to_list()) == 5


def test_changes(things):
    assert things.update({"_id": "a"}, {"n": 1}, upsert=True) == Updated(0, 0, "a")
    assert things.update({}, {"n": 1}) == Updated(1, 0)
    assert things.find_and_update({}, {"$inc": {"n": 1}}, before=True) == {"_id": "a", "n": 1}
    seen = things.entry("a")
    revision = things.replace("a", {"m": [1, 2]}, if_revision=seen.revision)
    assert things.entry("a").revision == revision
    with pytest.raises(meshstore.ConditionFailed):
        things.delete({"_id": "a"}, if_revision=seen.revision)
    assert (things.distinct("m", {}), things.count({"m": 2}), things.find_one({"m": 3})) == ([1, 2], 1, None)
    assert things.delete_in_batches({}) == 1
    assert things.get("a") is None
    things.drop()
    with pytest.raises(meshstore.NotFound) as raised:
        things.get("a")
    assert raised.value.kind == "collection"


def test_declarations(db, things):
    things.insert({"_id": "t"})
    users = db.collection("users")
    schema = {"fields": {"email": {"type": "string", "required": True}, "thing": {"references": "things"}}}
    users.declare(schema=schema, indexes=[Index("email", unique=True), Index("bio", text=True)], max_documents=2)
    users.insert({"email": "a", "bio": "writes compilers", "thing": "t"})
    assert "_related" in next(users.find({"$text": {"$search": "compiler"}}, related=["thing"]))
    with pytest.raises(meshstore.DuplicateKey):
        users.insert_many([{"email": "b"}, {"email": "a"}])
    with pytest.raises(meshstore.InvalidArgument, match="email"):
        users.insert({})
    with pytest.raises(meshstore.Refused):
        things.delete({})
    users.insert({"email": "b"})
    with pytest.raises(meshstore.QuotaExceeded) as raised:
        users.insert({"email": "c"})
    assert raised.value.retry_after is None


def test_a_declaration_drops_unique_only_if_that_is_allowed(things):
    things.declare(schema={"fields": {"email": {"type": "string", "unique": True}}})
    looser = {"fields": {"email": {"type": "string"}}}
    with pytest.raises(meshstore.Refused, match="`unique` of email"):
        things.declare(schema=looser)
    with pytest.raises(meshstore.DuplicateKey):
        things.insert_many([{"email": "a"}, {"email": "a"}])
    things.declare(schema=looser, allow_removal=True)
    assert len(things.insert_many([{"email": "a"}, {"email": "a"}])) == 2


def test_a_unique_index_that_documents_violate_is_refused(things):
    things.insert_many([{"email": "a", "number": 1}, {"email": "a", "number": 2}])
    with pytest.raises(meshstore.Refused, match=r"email_1 of .* could not be built"):
        things.declare(indexes=[Index("email", unique=True)])
    things.delete({"number": 2})
    things.declare(indexes=[Index("email", unique=True)])
    with pytest.raises(meshstore.DuplicateKey):
        things.insert({"email": "a"})


def test_grants(db, name, things):
    theirs = db.as_service("other").collection(f"{name}.things")
    things.grant("other", "read")
    assert theirs.count({}) == 0
    with pytest.raises(meshstore.PermissionDenied):
        theirs.insert({})
    assert [things.revoke("other"), things.revoke("other")] == [True, False]


@pytest.mark.parametrize("method", ["find", "find_one", "count", "delete", "delete_in_batches", "watch"])
def test_a_filter_is_required(things, method):
    things.insert({})
    with pytest.raises(TypeError, match="filter"):
        getattr(things, method)()
    with pytest.raises(meshstore.UnsupportedType, match="filter: must be a dict, not NoneType"):
        getattr(things, method)(None)
    assert things.count({}) == 1


def test_declaring_again_changes_only_the_limits_that_are_named(db):
    cache = db.collection("cache")

    def limits_after(**limits):
        cache.declare(**limits)
        [shown] = [one["settings"] for one in db.collections() if one["name"].endswith(".cache")]
        return shown["ttl_ms"], shown["max_documents"], shown["max_bytes"]

    assert limits_after(ttl=60) == (60_000, 0, 0)
    assert limits_after(max_documents=10) == (60_000, 10, 0)
    assert limits_after(description="no limit is named") == (60_000, 10, 0)
    assert limits_after(ttl=0, max_bytes=5_000) == (0, 10, 5_000)


def test_concurrent_declarations_lose_no_limit(db, things):
    with ThreadPoolExecutor(3) as pool:
        for n in range(1_000, 1_005):
            list(pool.map(lambda limit, n=n: things.declare(**{limit: n}), ["ttl", "max_documents", "max_bytes"]))
            [shown] = [one["settings"] for one in db.collections() if one["name"].endswith(".things")]
            assert shown == {"ttl_ms": n * 1_000, "max_documents": n, "max_bytes": n}


@pytest.mark.parametrize(
    ("before", "update", "after"),
    [
        (Decimal("10.10"), {"$inc": {"n": Decimal("0.20")}}, Decimal("10.30")),
        (Decimal("1.000000000000000001"), {"$inc": {"n": 1}}, Decimal("2.000000000000000001")),
        (0, {"$inc": {"n": Decimal("5.00")}}, Decimal("5.00")),
        (Decimal("19.90"), {"$mul": {"n": 3}}, Decimal("59.70")),
        (Decimal("2.50"), {"$max": {"n": Decimal("3.00")}}, Decimal("3.00")),
        (1.5, {"$inc": {"n": 0.5}}, 2.0),
        (10**45, {"$inc": {"n": 1}}, 10**45 + 1),
    ],
)
def test_arithmetic_keeps_the_digits_and_the_type(things, before, update, after):
    things.insert({"n": before})
    assert repr(things.find_and_update({}, update)["n"]) == repr(after)


def test_one_document_is_changed_or_deleted(things):
    things.insert_many({"_id": id, "n": 0} for id in (3, 1, 2))
    assert things.update_one({"n": 0}, {"$inc": {"n": 1}}) == Updated(1, 1)
    assert things.update_one({"_id": 4}, {"n": 4}, upsert=True) == Updated(0, 0, "4")
    assert [things.delete_one({"n": 0}), things.delete_one({"n": 9})] == [1, 0]
    with pytest.raises(meshstore.ConditionFailed):
        things.delete_one({}, if_revision=things.entry(3).revision)
    assert {thing["_id"]: thing["n"] for thing in things.find({})} == {"1": 1, "3": 0, "4": 4}


def test_sorts_and_projections_as_in_mongodb(things):
    things.insert_many([{"_id": "x", "a": 1, "b": 1}, {"_id": "y", "a": 1, "b": 2}])
    assert things.find_one({}, sort=[("a", 1), ("b", -1)], fields={"b": 1, "_id": 0}) == {"b": 2}
    assert things.find_one({}, fields={"b": False, "_id": True}) == {"_id": "x", "a": 1}
    assert things.find_one({}, fields={}) == things.get("x")
    assert things.find_and_update({}, {"a": 2}, fields={"_id": 1}) == {"_id": "x"}
    with pytest.raises(meshstore.InvalidArgument, match="projection"):
        things.find_one({}, fields={"a": 1, "b": 0})


def test_a_duplicate_is_described_as_data(things, name):
    things.declare(indexes=[Index("hall", "seat.number", unique=True)])
    taken = {"hall": 'the "big", old', "seat": {"number": 7}}
    things.insert_many([taken, {"_id": "free"}])
    for write in (lambda: things.insert(taken), lambda: things.update_one({"_id": "free"}, taken)):
        with pytest.raises(meshstore.DuplicateKey) as raised:
            write()
        assert raised.value.collection == f"{name}.things"
        assert (raised.value.fields, raised.value.values) == (["hall", "seat.number"], [taken["hall"], 7])


def test_aggregate(db, things):
    things.insert_many({"kind": kind, "price": Decimal("0.10")} for kind in "abb")
    totals = [{"$group": {"_id": "$kind", "total": {"$sum": "$price"}}}, {"$sort": {"total": -1}}]
    assert list(things.aggregate(totals)) == [
        {"_id": "b", "total": Decimal("0.20")},
        {"_id": "a", "total": Decimal("0.10")},
    ]
    with db.transaction() as tx:
        tx.collection("things").insert({})
        assert tx.collection("things").aggregate([{"$count": "n"}]).to_list() == [{"n": 4}]
    with pytest.raises(meshstore.InvalidArgument, match=r"\$lookup"):
        things.aggregate([{"$lookup": {}}]).to_list()
