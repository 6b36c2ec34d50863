"""With `dates="written"`, a string stays a string in a field that the schema declares as a date or a time."""

import pickle
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import date, datetime, timezone
from decimal import Decimal
from typing import Any

import pytest

import meshstore
from meshstore.data_client import AOLDataClient, DataClientError
from meshstore.testing import LocalCluster

FIELDS = {"at": {"type": "datetime"}, "day": {"type": "date"}, "price": {"type": "decimal"}}
STRINGS = {"_id": "a", "at": "2026-01-31T14:00:00+02:00", "day": "2026-01-31"}
DATES = {"_id": "a", "at": datetime(2026, 1, 31, 12, tzinfo=timezone.utc), "day": date(2026, 1, 31)}


@pytest.fixture
def written(node: LocalCluster, name: str) -> Iterator[meshstore.Client]:
    with meshstore.connect(node.url, service=name, dates="written") as client:
        client.collection("sales").declare(schema={"fields": FIELDS})
        client.collection("sales").insert(STRINGS)
        yield client


def test_every_read(written: meshstore.Client, db: meshstore.Client) -> None:
    sales = written.collection("sales")
    assert sales.get("a") == sales.find_one({}) == next(sales.aggregate([])) == STRINGS
    assert sales.distinct("at", {}) == [STRINGS["at"]]
    assert written.transact(lambda tx: tx.collection("sales").get("a")) == STRINGS
    assert pickle.loads(pickle.dumps(written)).with_deadline(60).collection("sales").get("a") == STRINGS
    with sales.watch({}, current=True) as changes:
        assert changes.next().value == STRINGS
    assert db.collection("sales").get("a") == DATES


def test_written_dates_and_other_declared_types_are_converted(written: meshstore.Client) -> None:
    sales = written.collection("sales")
    sales.replace("a", {**DATES, "price": 0.1})
    assert sales.get("a") == {**DATES, "price": Decimal("0.1")}


def test_a_class_converts_by_its_annotations(written: meshstore.Client) -> None:
    @dataclass
    class Sale:
        at: datetime
        day: Any

    assert written.collection(Sale, "sales").get("a") == Sale(DATES["at"], STRINGS["day"])


@pytest.mark.usefixtures("written")
async def test_asyncio_clients(node: LocalCluster, name: str) -> None:
    connecting = meshstore.aio.connect(node.url, service=name, dates="written")
    async with pickle.loads(pickle.dumps(connecting)) as client:
        assert await client.collection("sales").get("a") == STRINGS
    data_client = AOLDataClient(node.url, name, dates="written")
    assert await data_client.query("sales") == [STRINGS]
    await data_client.close()


@pytest.mark.parametrize("dates", ["none", "", None, True, []])
def test_other_values_are_refused(node: LocalCluster, dates: Any) -> None:
    rule = "dates.*must be 'declared' or 'written'"
    for connect in (meshstore.connect, meshstore.aio.connect):
        with pytest.raises(meshstore.InvalidArgument, match=rule):
            connect(node.url, dates=dates)
    with pytest.raises(DataClientError, match=rule):
        AOLDataClient(node.url, "shop", dates=dates)
