from dataclasses import dataclass
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum
from typing import Annotated, Any, Literal, Optional, Union
from uuid import UUID, uuid4

import pytest
from pydantic import (
    AliasPath,
    AwareDatetime,
    BaseModel,
    ConfigDict,
    Field,
    HttpUrl,
    PlainSerializer,
    RootModel,
    SecretStr,
    ValidationError,
    computed_field,
    create_model,
)

import meshstore

AT = datetime(2026, 1, 31, 12, tzinfo=timezone.utc)
ID = uuid4()
THIRD = Decimal(1) / 3


class State(Enum):
    OPEN = "open"
    PAID = "paid"


class Rate(Enum):
    FULL = Decimal("0.19")


class Line(BaseModel):
    price: Annotated[Decimal, Field(gt=0)]
    note: Optional[str] = None


class Order(BaseModel):
    __collection__ = "things"
    model_config = ConfigDict(strict=True, extra="forbid")

    id: Optional[str] = Field(None, alias="_id", serialization_alias="id")
    state: State = State.OPEN
    lines: list[Line]

    @computed_field
    def size(self) -> int:
        return len(self.lines)


@dataclass
class Parcel:
    on: date
    line: Optional[Line]


def model_of(hint, extra="forbid"):
    return create_model("Box", __config__=ConfigDict(strict=True, extra=extra), value=(hint, ...))


def test_a_model_goes_in_and_out(db, things):
    orders = db.collection(Order)
    order = Order(lines=[Line(price="1.10")])
    with orders.watch({"state": State.OPEN}) as changes:
        order.id = orders.insert(order)
        assert next(changes).value == orders.get(order.id) == order
    orders.bulk_write([meshstore.ReplaceOne({}, order)])
    assert things.get(order.id) == {"_id": order.id, "state": "open", "lines": [{"price": Decimal("1.10")}]}
    paid = orders.find_and_update({}, {"$set": {"state": State.PAID}, "$push": {"lines": Line(price=2)}})
    assert (paid.state, paid.lines[1]) == (State.PAID, Line(price=2))


@pytest.mark.parametrize(
    ("hint", "value", "stored"),
    [
        (AwareDatetime, AT, AT),
        (Any, [AT, 0.1], [AT, 0.1]),
        (set[UUID], {ID}, [ID]),
        (tuple[str, date], ("a", AT.date()), ["a", AT.date()]),
        (dict[int, Decimal], {1: Decimal("0.1")}, {"1": Decimal("0.1")}),
        (Union[list[str], dict[str, Decimal]], {"a": THIRD}, {"a": THIRD}),
        (Rate, Rate.FULL, Decimal("0.19")),
        (Literal[State.PAID], State.PAID, "paid"),
        (Optional[int], None, None),
        (timedelta, timedelta(days=1), "P1D"),
        (HttpUrl, HttpUrl("https://example.org/"), "https://example.org/"),
        (RootModel[list[datetime]], RootModel[list[datetime]]([AT]), [AT]),
        (Parcel, Parcel(AT.date(), Line(price=1)), {"on": AT.date(), "line": {"price": 1}}),
        (Annotated[datetime, PlainSerializer(datetime.timestamp)], AT, AT.timestamp()),
        (Annotated[SecretStr, PlainSerializer(lambda secret: secret.get_secret_value())], SecretStr("a"), "a"),
    ],
)
def test_the_types_of_pydantic(db, things, hint, value, stored):
    model = model_of(hint)
    boxes = db.collection(model, "things")
    id = boxes.insert(model(value=value))
    assert (things.get(id)["value"], boxes.get(id).value) == (stored, value)


def test_models_in_dataclasses_and_values_and_with_extra_members(db, things, values):
    parcel = Parcel(AT.date(), Line(price=1))
    assert db.collection(Parcel, "things").get(things.insert(parcel)) == parcel
    values.put("a", model_of(int, extra="allow")(value=1, at=AT))
    assert values.get("a") == {"value": 1, "at": AT}


def test_a_decimal_of_another_language_keeps_its_digits(db, things, name):
    text = '{"lines": [{"price": 0.12345678901234567890123}]}'
    db.call("Broker/Insert", {"collection": f"{name}.things", "documents_json": [text]})
    assert db.collection(Order).find_one({}).lines[0].price == Decimal("0.12345678901234567890123")


def test_a_field_is_stored_under_a_name_that_its_model_reads(db, things):
    class ByName(BaseModel, validate_by_alias=False, validate_by_name=True):
        count: int = Field(0, alias="Count")

    class ByPath(BaseModel):
        count: int = Field(0, validation_alias=AliasPath("counts", 0))

    assert db.collection(ByName, "things").get(things.insert(ByName(count=5))).count == 5
    with pytest.raises(meshstore.UnsupportedType, match=r"ByPath\.count: has only an AliasPath"):
        things.insert(ByPath(counts=[5]))


def test_a_misfit_is_named(db, things):
    things.insert({"_id": "o", "lines": [{"price": 0}]})
    with pytest.raises(meshstore.Misfit, match=r"'o' .*Order\.lines\.0\.price: .*greater than 0") as raised:
        db.collection(Order).get("o")
    assert isinstance(raised.value.__cause__, ValidationError)


@pytest.mark.parametrize(
    ("hint", "value", "reason"),
    [
        (list[SecretStr], [SecretStr("a")], r"Box\.value\[0\]: would be stored as stars"),
        (datetime, datetime(2026, 1, 1), "value: a naive datetime"),
        (float, float("nan"), "JSON has no nan"),
        (Any, float("nan"), "JSON has no nan"),
        (Any, object(), "pydantic cannot write"),
        (bytes, b"\xff", "pydantic cannot write"),
    ],
)
def test_what_would_not_come_back_is_refused(things, hint, value, reason):
    with pytest.raises(meshstore.InvalidArgument, match=reason):
        things.insert(model_of(hint)(value=value))
    assert things.count({}) == 0


def test_the_package_loads_neither_pydantic_nor_gevent(run, things):
    code = """
        import dataclasses, sys
        Thing = dataclasses.make_dataclass("Thing", [("n", int)])
        things = meshstore.connect(url, service=name).collection(Thing, "things")
        print(things.get(things.insert(Thing(1))).n, *sys.modules.keys() & {"pydantic", "pydantic_core", "gevent"})
    """
    assert run(code) == ["1"]
