"""A field comes back as the type that its schema declares, also if another language wrote it."""

from collections.abc import Mapping
from dataclasses import dataclass, make_dataclass
from datetime import date, datetime, timezone
from decimal import Decimal
from typing import Any, Literal, NewType, TypedDict
from uuid import UUID

import pydantic
import pytest

FIELDS = {
    "at": {"type": "datetime"},
    "day": {"type": "date"},
    "buyer.id": {"type": "uuid"},
    "price": {"type": "decimal"},
    "whole": {"type": "decimal"},
}
WRITTEN = """{"_id": "a", "at": "2026-01-31T14:00:00+02:00", "day": "2026-01-31", "price": 0.12345678901234567890123,
    "buyer": {"id": "123e4567-e89b-12d3-a456-426614174000"}, "whole": 5, "note": "2026-01-31", "weight": 0.1}"""
READ = {
    "_id": "a",
    "at": datetime(2026, 1, 31, 12, tzinfo=timezone.utc),
    "day": date(2026, 1, 31),
    "price": Decimal("0.12345678901234567890123"),
    "buyer": {"id": UUID("123e4567-e89b-12d3-a456-426614174000")},
    "whole": Decimal(5),
    "note": "2026-01-31",
    "weight": 0.1,
}


@pytest.fixture
def sales(db):
    sales = db.collection("sales")
    db.call("Broker/Insert", {"collection": sales.declare(schema={"fields": FIELDS}), "documents_json": [WRITTEN]})
    return sales


def test_every_read(db, sales):
    assert sales.get("a") == sales.entry("a").value == sales.find_one({}) == next(sales.aggregate([])) == READ
    assert db.transact(lambda tx: tx.collection("sales").get("a")) == READ
    assert type(sales.get("a")["whole"]) is Decimal
    assert sales.find_one({}, fields=["at"]) == {"_id": "a", "at": READ["at"]}
    for name in ("at", "price", "buyer", "note"):
        assert sales.distinct(name, {}) == [READ[name]]
    assert type(sales.find_and_update({}, {"$currentDate": {"at": True}})["at"]) is datetime


async def test_watches(adb, sales):
    async with adb.collection("sales").watch({}, current=True) as changes:
        assert [(await changes.next()).value for _ in range(2)] == [READ, None]
        sales.delete({})
        assert (await changes.next()).previous == READ


def test_related_documents_and_defaults(db, sales):
    refunds = db.collection("refunds")
    defaults = {"on": {"type": "date", "default": "now"}, "id": {"type": "uuid", "default": "random"}}
    refunds.declare(schema={"primaryKey": "id", "fields": {"sale": {"references": "sales"}, **defaults}})
    id = refunds.insert({"sale": "a"})
    assert refunds.find_one({}, related=["sale"])["_related"] == {"sale": READ}
    [refund] = sales.find_one({}, related=["refunds.sale"])["_related"]["refunds.sale"]
    assert (type(refund["on"]), refund["id"]) == (date, UUID(id))
    refunds.replace(refund["id"], refund)
    assert refunds.get(id) == refund


def test_groups(sales):
    month = {"$dateTrunc": {"date": "$at", "unit": "month"}}
    [group] = sales.aggregate([{"$group": {"_id": month, "total": {"$sum": "$price"}, "last": {"$max": "$at"}}}])
    assert group == {"_id": datetime(2026, 1, 1, tzinfo=timezone.utc), "total": READ["price"], "last": READ["at"]}


def test_values_from_before_the_schema_stay_as_they_are(things):
    old = {"_id": "a", "at": "soon", "day": ["20260131", "2026-02-30", None], "buyer": 1, "price": "1", "whole": True}
    things.insert(old)
    things.declare(schema={"fields": FIELDS})
    assert repr(things.get("a")) == repr(old)


@dataclass
class Sale:
    at: str
    price: float
    whole: int
    buyer: dict[str, Any]


class SaleModel(pydantic.BaseModel):
    at: str
    price: float
    whole: int
    buyer: dict[str, Any]


@pytest.mark.parametrize("model", [Sale, SaleModel])
def test_the_annotations_of_a_class_come_first(db, sales, model):
    expected = model(at="2026-01-31T14:00:00+02:00", price=float(READ["price"]), whole=5, buyer=READ["buyer"])
    assert repr(db.collection(model, "sales").get("a")) == repr(expected)


class Buyer(TypedDict):
    id: str


@pytest.mark.parametrize(
    ("member", "hint", "expected"),
    [
        ("day", NewType("Day", str), "2026-01-31"),
        ("day", NewType("Day", date), READ["day"]),
        ("buyer", Buyer, {"id": str(READ["buyer"]["id"])}),
        ("buyer", Mapping[str, str], {"id": str(READ["buyer"]["id"])}),
        ("buyer", Mapping[str, Any], READ["buyer"]),
        ("price", Literal[float(READ["price"])], float(READ["price"])),
    ],
)
def test_indirect_annotations_come_first_too(db, sales, member, hint, expected):
    model = make_dataclass("Sale", [(member, hint)])
    assert db.collection(model, "sales").get("a") == model(expected)
