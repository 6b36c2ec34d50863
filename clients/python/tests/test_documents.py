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
