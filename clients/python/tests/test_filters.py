"""Filters, and the values that updates leave."""

import json
import re
from datetime import datetime, timezone
from decimal import Decimal
from pathlib import Path
from uuid import uuid4

import pytest

import meshstore


def native(members):
    if "$date" in members:
        return datetime.fromisoformat(members["$date"].replace("Z", "+00:00"))
    if pattern := members.get("$regularExpression"):
        return re.compile(pattern["pattern"], re.IGNORECASE if pattern["options"] else 0)
    return members


TABLE = json.loads((Path(__file__).parents[3] / "tests/notations/filters.json").read_text(), object_hook=native)


def test_a_filter_means_the_same_in_namespaces_and_collections(things, values):
    values.put_many(TABLE["values"])
    things.insert_many([{"_id": key, **value} for key, value in TABLE["values"].items()])
    for case in TABLE["cases"]:
        assert [entry.key for entry in values.find(case["filter"])] == case["matches"], case
        assert [document["_id"] for document in things.find(case["filter"])] == case["matches"], case
        assert len(list(things.aggregate([{"$match": case["filter"]}]))) == len(case["matches"]), case


def test_a_pattern_is_a_condition_and_no_value(things):
    id = things.insert({"tags": ["old", "older", "new"]})
    things.update({}, {"$pull": {"tags": re.compile("^old")}})
    assert things.get(id)["tags"] == ["new"]
    with pytest.raises(meshstore.InvalidArgument, match="JSON has no Pattern"):
        things.update({}, {"$set": {"tags": re.compile("a")}})
    for pattern in [re.compile(b"a"), re.compile("a", re.ASCII)]:
        with pytest.raises(meshstore.InvalidArgument, match=r"filter\.tags"):
            things.count({"tags": pattern})


def test_an_upsert_keeps_the_types_in_its_filter(things):
    key = {"at": datetime(2026, 1, 1, 0, 0, 0, 7, timezone.utc), "user": uuid4(), "price": Decimal("1.50"), "n": 1.0}
    filter = {"$and": [{name: {"$eq": value}} for name, value in key.items()]}
    id = things.update(filter, {"$inc": {"seen": 1}}, upsert=True).upserted_id
    assert things.update(filter, {"$inc": {"seen": 1}}, upsert=True).matched == 1
    assert {name: repr(things.get(id)[name]) for name in key} == {name: repr(value) for name, value in key.items()}


def test_arithmetic_with_floats_leaves_a_float(things, values):
    id = things.insert({"score": 100.0})
    for update in [{"$inc": {"score": 1 / 3}}] + 100 * [{"$mul": {"score": 0.5 ** (1 / 30)}}]:
        things.update({}, update)
        assert things.count({"score": things.get(id)["score"]}) == 1
    values.put("score", 100.0)
    assert values.count({"$value": values.increment("score", 1 / 3)}) == 1


def test_arithmetic_in_a_decimal_field_is_exact(things):
    things.declare(schema={"fields": {"price": {"type": "decimal"}}})
    id = things.insert({"price": 100.0})
    things.update({}, {"$inc": {"price": 1 / 3}})
    assert things.get(id)["price"] == Decimal("100.3333333333333333")


def test_an_explicit_null_stays_unless_the_field_needs_a_value(things):
    fields = {"main": {"default": True}, "role": {"default": "user", "required": True}, "a.b": {"default": 1}}
    things.declare(schema={"fields": fields})
    given = {"_id": "given", "main": None, "role": None, "a": None}
    assert things.get(things.insert(given)) == {**given, "role": "user"}
    assert things.get(things.insert({"_id": "left"})) == {"_id": "left", "main": True, "role": "user", "a": {"b": 1}}
