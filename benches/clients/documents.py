"""Queries from Python, compared with MongoDB and pymongo. Both clients take the same filters."""

import os
import time
from abc import ABC, abstractmethod
from argparse import Namespace
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import datetime, timedelta, timezone
from typing import Any

import meshstore
import pymongo
from servers import Cluster

import clusters
from measure import PYTHON, Case, Side, Workload

Document = dict[str, Any]

ORDERS = 200_000
BATCH = 1_000
CUSTOMERS = 200
REGIONS = 100
INDEXED = ["number", "name"]
EPOCH = datetime(2026, 1, 1, tzinfo=timezone.utc)


def order(number: int) -> Document:
    return {
        "_id": f"{number:07}",
        "number": number,
        "name": f"customer-{number % CUSTOMERS}/{number}",
        "region": f"region-{number % REGIONS}",
        "price": number * 7_919 % 1_000_003,
        "note": "x" * 100,
    }


def event(number: int) -> Document:
    return {"_id": f"{number:07}", "number": number, "at": EPOCH + timedelta(seconds=number)}


def load(collection: Any, count: int, document: Callable[[int], Document]) -> None:
    for first in range(0, count, BATCH):
        collection.insert_many([document(number) for number in range(first, min(first + BATCH, count))])


class Database(Side, ABC):
    orders: Any
    events: Any

    def __init__(self, cluster: Cluster, client: str, order_count: int) -> None:
        super().__init__(cluster, client, os.getpid())
        self.order_count = order_count
        load(self.orders, order_count, order)

    @abstractmethod
    def index_build(self, size: int) -> Workload: ...


class Meshstore(Database):
    def __init__(self, cluster: Cluster, db: meshstore.Client, order_count: int) -> None:
        self.db = db
        self.orders = db.collection("orders")
        self.events = db.collection("events")
        self.events.declare(schema={"fields": {"at": {"type": "datetime"}}})
        self.orders.declare(indexes=[meshstore.Index(field) for field in INDEXED])
        super().__init__(cluster, PYTHON, order_count)

    def index_build(self, size: int) -> Workload:
        target = {"service": "bench", "collection": "orders"}

        def indexes() -> Any:
            return self.db.call("Broker/ShowCollection", target)["collection"]["indexes"]

        def build() -> int:
            self.orders.declare(indexes=[meshstore.Index("price")])
            while not all(index["ready"] or index["failed"] for index in indexes()):
                time.sleep(0.05)
            return sum(index["ready"] for index in indexes())

        def drop() -> None:
            kept = [index["index"] for index in indexes() if index["index"]["name"] != "price_1"]
            self.db.call("Broker/RequestCollection", {**target, "indexes": {"indexes": kept}, "exactly": True})
            assert len(indexes()) == len(INDEXED)

        return Workload(build, len(INDEXED) + 1, after=drop)


class MongoDB(Database):
    def __init__(self, cluster: Cluster, client: Any, order_count: int) -> None:
        self.orders = client.bench.orders
        self.events = client.bench.events
        for field in INDEXED:
            self.orders.create_index(field)
        super().__init__(cluster, f"pymongo {pymongo.version}", order_count)

    def index_build(self, size: int) -> Workload:
        orders = self.orders
        return Workload(lambda: orders.create_index("price"), "price_1", after=lambda: orders.drop_index("price_1"))


def find(db: Database, filter: Document, count: int) -> Workload:
    return Workload(lambda: len(list(db.orders.find(filter))), count)


def find_in(db: Database, size: int) -> Workload:
    return find(db, {"number": {"$in": [n * db.order_count // size for n in range(size)]}}, size)


def find_or(db: Database, size: int) -> Workload:
    """Each branch has its own index."""
    names = [order(number)["name"] for number in range(size // 2, size)]
    return find(db, {"$or": [{"number": {"$lt": size // 2}}, {"name": {"$in": names}}]}, size)


def find_regex(db: Database, size: int) -> Workload:
    return find(db, {"name": {"$regex": "^customer-0/"}}, len(range(0, db.order_count, CUSTOMERS)))


def find_range(db: Database, size: int) -> Workload:
    return find(db, {"number": {"$gte": size, "$lt": 2 * size}}, size)


def find_datetimes(db: Database, size: int) -> Workload:
    load(db.events, size, event)
    return Workload(lambda: sum(found["at"] >= EPOCH for found in db.events.find({})), size)


def distinct(db: Database, size: int) -> Workload:
    return Workload(lambda: len(db.orders.distinct("region", {})), min(REGIONS, size))


def unindexed_sort(db: Database, size: int) -> Workload:
    cheapest = sorted(order(number)["price"] for number in range(size))[:100]
    return Workload(lambda: [found["price"] for found in db.orders.find({}, sort=[("price", 1)], limit=100)], cheapest)


CASES: list[Case[Database]] = [
    Case("find-in", 1_000, find_in),
    Case("find-or", 1_000, find_or),
    Case("find-regex", ORDERS // CUSTOMERS, find_regex),
    Case("find-range", 16_000, find_range),
    Case("find-datetimes", 5_000, find_datetimes),
    Case("distinct", ORDERS, distinct),
    Case("unindexed-sort", ORDERS, unindexed_sort),
    Case("index-build", ORDERS, lambda db, size: db.index_build(size)),
]


@contextmanager
def sides(options: Namespace) -> Iterator[tuple[Database, Database]]:
    order_count = round(ORDERS * options.scale)
    with (
        clusters.meshstore(options.binary) as ours,
        clusters.mongodb() as theirs,
        meshstore.connect(f"meshstore://{ours.leader().client}", service="bench", env={}) as db,
        pymongo.MongoClient(theirs.addresses, replicaSet="bench", w="majority", journal=True, tz_aware=True) as mongo,
    ):
        yield Meshstore(ours, db, order_count), MongoDB(theirs, mongo, order_count)
