import asyncio
from contextlib import suppress
from datetime import date

import pytest

import meshstore
from meshstore import BulkWriteResult, DeleteMany, DeleteOne, InsertOne, ReplaceOne, UpdateMany, UpdateOne


def test_each_write_sees_those_before_it_and_all_have_one_revision(things):
    result = things.bulk_write(
        [
            *(InsertOne({"_id": id, "n": 0}) for id in "abcde"),
            UpdateMany({}, {"$inc": {"n": 1}}),
            UpdateOne({"n": 1}, {"$inc": {"n": 1}}),
            UpdateOne({"_id": "f"}, {"$set": {"n": 6}}, upsert=True),
            ReplaceOne({"n": 1}, {"m": 1}),
            ReplaceOne({"m": 1}, {"m": 1}),
            ReplaceOne({"_id": "none"}, {}),
            ReplaceOne({"_id": "g"}, {"m": 7}, upsert=True),
            DeleteOne({}),
            DeleteMany({"n": 1}),
        ]
    )
    assert result == BulkWriteResult(8, 7, 4, dict(enumerate("abcde")), {7: "f", 11: "g"})
    assert (result.inserted_count, result.upserted_count) == (5, 2)
    assert things.find({}).to_list() == [{"_id": "b", "m": 1}, {"_id": "f", "n": 6}, {"_id": "g", "m": 7}]
    assert len({things.entry(id).revision for id in "bfg"}) == 1


def test_more_inserts_than_one_call_takes(things):
    result = things.bulk_write(InsertOne({"n": n}) for n in range(1100))
    assert result.inserted_ids == {thing["n"]: thing["_id"] for thing in things.find({})}
    assert result.inserted_count == 1100


@pytest.mark.parametrize(
    ("bad", "kind", "reason"),
    [
        (InsertOne({"_id": "a"}), meshstore.DuplicateKey, "exists"),
        (ReplaceOne({"_id": "a", "n": 9}, {}, upsert=True), meshstore.DuplicateKey, "exists"),
        (ReplaceOne({"_id": "b"}, {"_id": "c"}, upsert=True), meshstore.InvalidArgument, "_id"),
        (ReplaceOne({}, {"$set": {"n": 2}}), meshstore.InvalidArgument, r"\$set"),
        (UpdateOne({}, {"$bit": {"n": 1}}), meshstore.InvalidArgument, r"\$bit"),
        (DeleteMany(None), meshstore.UnsupportedType, "filter"),
        ({"insertOne": {}}, meshstore.UnsupportedType, "imported from meshstore"),
    ],
)
def test_a_bad_request_is_named_and_nothing_changes(things, bad, kind, reason):
    things.insert({"_id": "a"})
    with pytest.raises(kind, match=rf"{reason}.*requests\[1\]"):
        things.bulk_write([UpdateMany({}, {"n": 1}), bad])
    assert things.find({}).to_list() == [{"_id": "a"}]


def test_going_on_after_errors_is_refused(things):
    with pytest.raises(meshstore.InvalidArgument, match="ordered"):
        things.bulk_write([InsertOne({})], ordered=False)


@pytest.mark.parametrize("despite_failures", [False, True])
def test_a_transaction_never_commits_half_of_one(db, things, despite_failures):
    with db.transaction() as tx:
        tx.collection("things").bulk_write([InsertOne({"_id": "a"})])
        assert things.count({}) == 0
    transaction = db.transaction(despite_failures=despite_failures)
    with pytest.raises(meshstore.Refused, match="not committed"), transaction as tx, suppress(meshstore.DuplicateKey):
        tx.collection("things").bulk_write([UpdateMany({}, {"n": 1}), InsertOne({"_id": "a"})])
    assert things.find({}).to_list() == [{"_id": "a"}]


async def test_conflicts_are_retried(adb, things):
    things.insert({"_id": "sum", "n": 0})
    writes = [UpdateOne({"_id": "sum"}, {"$inc": {"n": 1}}), InsertOne({})]
    results = await asyncio.gather(*(adb.collection("things").bulk_write(writes, timeout=120) for _ in range(8)))
    assert [result.modified_count for result in results] == [1] * 8
    assert (things.get("sum")["n"], things.count({})) == (8, 9)


async def test_one_that_is_under_way_is_not_committed_despite_failures(adb, things):
    tasks = []

    async def leave_early():
        async with adb.transaction(despite_failures=True) as tx:
            tasks.append(asyncio.create_task(tx.collection("things").bulk_write([InsertOne({}), DeleteMany({})])))
            await asyncio.sleep(0)  # Lets it send its first request.

    with pytest.raises(meshstore.Refused, match="still under way"):
        await leave_early()
    await asyncio.gather(*tasks, return_exceptions=True)
    assert things.count({}) == 0


@pytest.mark.parametrize(
    "filter",
    [
        {"_id": 7},
        {"_id": {"$in": ["a"]}},
        {"_id": {"$numberLong": "7"}},
        {"_id": {"$eq": {"$oid": "a" * 24}}},
        {"_id": date(2026, 1, 31)},
        {"$and": [{"n": 1}, {"_id": "a"}]},
    ],
)
def test_a_repeated_upsert_finds_its_document(things, filter):
    result = things.bulk_write([ReplaceOne(filter, {"n": 1}, upsert=True)] * 2)
    assert (result.upserted_count, result.matched_count) == (1, 1)
