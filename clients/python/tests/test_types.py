from __future__ import annotations

import gc
import json
import subprocess
import sys
from dataclasses import dataclass, field
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum
from typing import Any, ClassVar, Literal, Optional
from uuid import UUID

import pytest
from examples import TESTS

import meshstore
from meshstore import _json

AT = datetime(2026, 1, 31, 14, 0, 0, 5, timezone(timedelta(hours=2)))
ID = UUID("123e4567-e89b-12d3-a456-426614174000")
RICH = {"at": AT, "day": date(1, 2, 3), "id": ID, "price": Decimal("-19.900"), "whole": Decimal(5), "float": 19.9}
TEXTS = ["2026-01-31", str(ID), "2026-01-31T12:00:00.000005Z", r"2026\u002d01-31", r'"2026\u002d01-31"', "1E-0", "NaN"]


def same(read, written):
    return read == written and {name: type(read[name]) for name in read} == {n: type(v) for n, v in written.items()}


def test_values_come_back_as_what_they_are(db, things, values, name):
    id = things.insert({"list": [RICH], "texts": TEXTS, "big": 10**40})
    things.update({"_id": id}, {"$set": {"set": RICH}})
    read = things.get(id)
    assert same(read["list"][0], RICH)
    assert same(read["set"], RICH)
    assert (read["texts"], read["big"], str(read["set"]["price"])) == (TEXTS, 10**40, "-19.900")
    assert same(next(things.find({}, fields=["set"]))["set"], RICH)
    for part in (values, db.config, db.routes, db.node_states):
        part.put(name, RICH)
        assert same(part.get(name), RICH)


def test_only_a_whole_string_can_be_marked():
    text = r'["a\"2026\u002d01-31", "\\", "2026\u002d01-31", {"2026\u002d01-31" : 1}]'
    assert _json.loads(text) == ['a"2026-01-31', "\\", date(2026, 1, 31), {"2026-01-31": 1}]


def test_a_date_of_javascript_is_a_datetime():
    assert _json.loads(r'"2026\u002D01-31T12:00:00.000005Z"') == AT


@pytest.mark.parametrize("update", [{"n": 1}, {"$inc": {"n": 1}, "$set": {"id": ID}}])
def test_an_upsert_keeps_the_types_of_its_filter(things, update):
    assert same(things.find_and_update({"_id": ID, **RICH}, update, upsert=True), {"_id": str(ID), **RICH, "n": 1})
    assert things.update(RICH, update, upsert=True).matched == 1


def test_a_uuid_is_the_same_as_its_text_in_references_and_unique_fields(db, things):
    things.insert({"_id": ID})
    parts = db.collection("parts")
    parts.declare(schema={"fields": {"of": {"references": "things", "onDelete": "cascade", "unique": True}}})
    parts.insert({"of": ID})
    with pytest.raises(meshstore.DuplicateKey):
        parts.insert({"of": str(ID)})
    assert parts.count({"of": {"$regex": "^123e4567-"}}) == parts.count({"of": {"$in": [ID]}}) == 1
    things.delete({"_id": ID})
    assert parts.count({}) == 0


def test_others_see_plain_json(db, name, things):
    things.insert({"_id": ID, **RICH})
    stored = db.call("Broker/GetDocument", {"collection": f"{name}.things", "id": str(ID)})["document"]["json"]
    plain = {"at": "2026-01-31T12:00:00.000005Z", "day": "0001-02-03", "id": str(ID), "price": -19.9, "whole": 5}
    assert json.loads(stored) == {"_id": str(ID), **plain, "float": 19.9}
    assert things.count(plain) == things.count(RICH) == things.count({"_id": ID}) == 1


@pytest.mark.parametrize("schema", [None, {"fields": {"at": {"type": "datetime"}}}])
@pytest.mark.parametrize("indexes", [[], [meshstore.Index("at")]])
def test_times_are_compared_as_times(things, schema, indexes):
    things.declare(schema=schema, indexes=indexes)
    zones = [timezone(timedelta(hours=hours)) for hours in (5, -8, 0, 11)]
    times = [(AT.replace(microsecond=0) + timedelta(seconds=n / 2)).astimezone(zone) for n, zone in enumerate(zones)]
    things.insert_many({"at": at} for at in reversed(times))
    assert [thing["at"] for thing in things.find({"at": {"$gt": times[0]}}, sort="at")] == times[1:]


def circle():
    items = []
    items.append(items)
    return items


@pytest.mark.parametrize(
    ("value", "reason"),
    [
        (datetime(2026, 1, 1), r"document\.a\[1\]: a naive datetime is no point in time"),
        ({1, 2}, r"document\.a\[1\]: JSON has no set"),
        (b"x", "JSON has no bytes"),
        (timedelta(1), "JSON has no timedelta"),
        (object(), "JSON has no object"),
        (float("nan"), "JSON has no nan"),
        (Decimal("Infinity"), "JSON has no Infinity"),
        (Decimal("1E+999999"), "exponent"),
        pytest.param(10**5000, "bits", id="huge"),
        ({1: 2}, "keys must be str, not int"),
        pytest.param("\ud800", "lone surrogates", id="surrogate"),
        (datetime.min.replace(tzinfo=timezone(timedelta(hours=1))), "years 1 to 9999"),
        (circle(), "contains itself"),
    ],
)
def test_what_json_does_not_have_is_refused_by_name(things, value, reason):
    # The finalizers of earlier tests' garbage would fail if they ran while a circle has filled the stack.
    gc.collect()
    with pytest.raises(meshstore.InvalidArgument, match=reason):
        things.insert({"a": [0, value]})
    assert things.count({}) == 0


class Colour(Enum):
    RED = "red"


@dataclass
class Line:
    sku: str
    price: Decimal
    colour: Optional[Colour] = None


@dataclass
class Order:
    __collection__: ClassVar[str] = "orders"
    user_id: str = field(metadata={"name": "user-id"})
    state: Literal["open", "paid"]
    lines: list[Line]
    id: Optional[str] = field(default=None, metadata={"name": "_id"})
    at: Optional[datetime] = None
    date: Optional[date] = None
    weight: Optional[float] = None
    retries: Optional[int] = 3
    extra: Optional[dict[str, Any]] = None
    other: dict[str, Any] = field(default_factory=dict, metadata={"rest": True})


@pytest.fixture
def orders(db):
    db.collection(Order).declare()
    return db.collection(Order)


def test_instances_go_in_and_out(db, orders):
    order = Order("u", "open", [Line("a", Decimal("1.10"), Colour.RED)], at=AT, retries=None, other={"x": 1.5})
    order.id = orders.insert(order)
    assert orders.find({"user-id": "u"}).to_list() == [order]
    assert set(db.collection("orders").get(order.id)) == {"_id", "user-id", "state", "lines", "at", "retries", "x"}
    pushed = orders.find_and_update({}, {"$push": {"lines": Line("b", Decimal(2))}})
    assert pushed.lines[1] == Line("b", Decimal(2))
    assert type(pushed.other["x"]) is float


@dataclass
class Palette:
    shares: dict[Colour, int]
    main: Literal[Colour.RED]


def test_enums_and_instances_go_wherever_json_does(db, things, values):
    palette = Palette({Colour.RED: 1}, Colour.RED)
    values.put("a", palette)
    assert [entry.value for entry in values.find({"main": Colour.RED})] == [{"shares": {"red": 1}, "main": "red"}]
    things.replace(Colour.RED, palette, upsert=True)
    assert things.count({"main": {"$in": [Colour.RED]}}) == 1
    assert db.collection(Palette, "things").get("red") == palette


def test_a_class_converts_what_other_languages_wrote(db, name, orders):
    text = """{"_id": "o", "user-id": "2026-01-01", "state": "paid", "at": "2026-01-31T14:00:00.000005999+02:00",
        "date": "2026-01-31", "weight": 2, "retries": 2.0, "lines": [{"sku": "a", "price": 0.12345678901234567890123}]}"""
    db.call("Broker/Insert", {"collection": f"{name}.orders", "documents_json": [text]})
    line = Line("a", Decimal("0.12345678901234567890123"))
    assert orders.get("o") == Order("2026-01-01", "paid", [line], "o", AT, date(2026, 1, 31), 2.0, 2)
    assert type(orders.get("o").weight) is float


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"$unset": {"user-id": 1}}, r"Order\.user_id must be str, but is None"),
        ({"state": "lost"}, r"must be one of \['open', 'paid'\]"),
        ({"at": "yesterday"}, r"Order\.at must be datetime"),
        ({"lines": [{"sku": 1, "price": 1}]}, r"Order\.lines\[0\]\.sku must be str"),
    ],
)
def test_a_misfit_is_named(orders, change, reason):
    orders.insert(Order("u", "open", [], id="o"))
    orders.update({}, change)
    with pytest.raises(meshstore.Misfit, match=f"the document 'o' .*{reason}"):
        orders.get("o")


def test_wrong_classes_and_instances_are_refused(db, orders):
    with pytest.raises(meshstore.InvalidArgument, match="Line has no __collection__"):
        db.collection(Line)
    assert db.collection(Line, "lines").name == "lines"
    with pytest.raises(meshstore.UnsupportedType, match="dataclass"):
        db.collection(dict)
    with pytest.raises(meshstore.UnsupportedType, match="must be Order, not dict"):
        orders.insert({})
    with pytest.raises(meshstore.InvalidArgument, match="'state', which has a field of its own"):
        orders.insert(Order("u", "open", [], other={"state": 1}))


def test_a_type_checker_follows_classes_and_modes(tmp_path):
    checked = subprocess.run(
        [sys.executable, "-m", "mypy", "--strict", TESTS / "typed_usage.py"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
    )
    assert checked.returncode == 0, checked.stdout + checked.stderr


@dataclass
class Tally:
    _id: int
    shares: dict[Colour, int]
    flag: Literal[1, True]


def test_numeric_ids_unknown_keys_and_literals_come_back_as_written(db, things):
    tally = Tally(7, {Colour.RED: 1, "blue": 2}, flag=True)
    assert repr(db.collection(Tally, "things").get(things.insert(tally))) == repr(tally)


def test_an_empty_upsert_keeps_the_types_of_its_filter(things):
    assert things.find_and_update({"at": AT}, {}, upsert=True)["at"] == AT
