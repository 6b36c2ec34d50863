"""A document that is read, changed in one field and written back changes in nothing else."""

from __future__ import annotations

import dataclasses
import json
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Optional

import pydantic
import pytest

import meshstore

STORED = '{"_id":"a","name":"Ada","iban":"DE02","rate":1.10,"nick":"A","homes":[{"city":"Rome","zip":"001"}]}'
EDITED = '{"_id":"a","name":"Ida","iban":"DE02","rate":1.10,"homes":[{"city":"Rome","zip":"001"}]}'


@dataclass(frozen=True)
class Home:
    city: str


@dataclass(frozen=True)
class User:
    name: str
    rate: float
    homes: list[Home]
    nick: Optional[str] = None


@dataclass
class Trip:
    homes: list[Home]


class UserModel(pydantic.BaseModel):
    name: str
    rate: float
    homes: list[Home]
    nick: Optional[str] = None


@pytest.fixture
def raw(db, things, name):
    """Stores and reads the text of the document `a`."""

    def raw(text=None):
        target = {"service": name, "collection": "things", "id": "a"}
        if text is not None:
            db.call("Broker/Replace", {**target, "document_json": text, "upsert": True})
        return db.call("Broker/GetDocument", target)["document"]["json"]

    return raw


def edit(user):
    change = {"name": "Ida", "nick": None}
    return dataclasses.replace(user, **change) if isinstance(user, User) else user.model_copy(update=change)


@pytest.mark.parametrize("model", [User, UserModel])
def test_a_replacement_keeps_the_fields_that_its_class_lacks(db, raw, model):
    users = db.collection(model, "things")

    def in_transaction(user):
        with db.transaction() as tx:
            tx.collection(model, "things").replace("a", users.get("a"))
            tx.collection(model, "things").replace("a", user)

    for write in (
        lambda user: users.replace("a", user),
        lambda user: users.replace("a", user, if_revision=users.entry("a").revision),
        lambda user: users.bulk_write([meshstore.ReplaceOne({"name": "Ada"}, user)]),
        in_transaction,
    ):
        raw(STORED)
        write(edit(users.get("a")))
        assert raw() == EDITED
    with pytest.raises(meshstore.ConditionFailed):
        users.replace("a", users.get("a"), if_revision=1)


def test_no_list_element_gets_the_fields_of_another(db, things):
    rome, oslo, twin = {"city": "Rome", "zip": "1"}, {"city": "Oslo", "zip": "2"}, {"city": "Rome", "zip": "3"}
    trips = db.collection(Trip, "things")
    things.replace("a", {"homes": [rome, oslo, twin]}, upsert=True)
    for unclear in (["Rome", "Bern", "Rome"], ["Oslo", "Rome"]):
        with pytest.raises(meshstore.Refused, match="add the field to the type, use an update operator"):
            trips.replace("a", Trip([Home(city) for city in unclear]))
    trips.replace("a", Trip([Home("Bern"), *trips.get("a").homes]))
    assert things.get("a")["homes"] == [{"city": "Bern"}, rome, oslo, twin]


def test_a_replacement_does_not_undo_a_concurrent_change_of_another_field(db, raw, things):
    raw(STORED)
    users = db.collection(User, "things")
    user = users.get("a")
    with ThreadPoolExecutor() as threads:
        counting = threads.submit(lambda: [things.update({}, {"$inc": {"logins": 1}}) for _ in range(20)])
        while not counting.done():
            users.replace("a", user)
        counting.result()
    assert things.get("a")["logins"] == 20


def test_a_dict_or_a_rest_field_removes_fields_and_a_misfit_is_replaced_whole(db, raw, things):
    @dataclass
    class Open:
        name: str
        other: dict = field(default_factory=dict, metadata={"rest": True})

    for collection, document in [(things, {"name": "Ida"}), (db.collection(Open, "things"), Open("Ida"))]:
        raw(STORED)
        collection.replace("a", document)
        assert things.get("a") == {"_id": "a", "name": "Ida"}
    raw('{"name":7,"old":true}')
    db.collection(User, "things").replace("a", User("Ida", 1.5, []))
    assert things.get("a") == {"_id": "a", "name": "Ida", "rate": 1.5, "homes": []}


def test_digits_that_python_cannot_hold_survive(db, raw, things, values):
    things.declare(schema={"fields": {"at": {"type": "datetime"}}})
    stored = raw('{"at":"2026-01-31T13:00:00.123456789+01:00","n":1}')
    things.replace("a", {**things.get("a"), "n": 2})
    assert raw() == stored.replace('"n":1', '"n":2')

    long = "0.12345678901234567891"
    db.call("Storage/Set", {"namespace": values.name, "set": {"key": "k", "value": {"json": f"[{long},0.1]"}}})
    assert values.get("k") == [Decimal(long), 0.1]


@pytest.mark.parametrize(
    ("text", "kind"),
    [
        ("9.000000000000001", Decimal),
        ("0.12345678901234567", Decimal),
        ("99999999999999.99", Decimal),
        ("9007199254740993e0", Decimal),
        ("0.30000000000000004", float),
        ("0.3333333333333333", float),
        ("1.5000000000000000", float),
    ],
)
def test_a_fraction_of_16_or_17_digits_keeps_its_value(db, values, text, kind):
    target = {"namespace": values.name}
    db.call("Storage/Set", {**target, "set": {"key": "k", "value": {"json": f'{{"x":{text},"n":1}}'}}})
    read = values.get("k")
    assert type(read["x"]) is kind
    values.put("k", {**read, "n": 2})
    stored = db.call("Storage/Get", {**target, "key": "k"})["entry"]["value"]["json"]
    assert json.loads(stored, parse_float=Decimal, parse_int=Decimal) == {"x": Decimal(text), "n": 2}
