"""Groups the same 100,000 documents in meshstore and in MongoDB, compares the results, and prints the median times.

usage: meshstore dev --nodes 1 -- python grouping_speed.py URL
"""

import json
import os
import random
import sys
from collections.abc import Callable
from operator import itemgetter
from statistics import median
from timeit import timeit
from typing import Any
from urllib.request import Request, urlopen

from pymongo import MongoClient
from pymongo.collection import Collection

Object = dict[str, Any]

DOCUMENTS = 100_000
BATCH = 1_000
ROUNDS = 21
TOTALS = {"n": {"$sum": 1}, "total": {"$sum": "$price"}, "most": {"$max": "$qty"}}
PIPELINES: dict[str, list[Object]] = {
    "10 groups": [{"$group": {"_id": "$region", **TOTALS}}],
    "10,000 groups": [{"$group": {"_id": "$user.id", **TOTALS}}],
    "after $match": [{"$match": {"qty": {"$gt": 4}}}, {"$group": {"_id": "$region", **TOTALS}}],
    "after $unwind": [{"$unwind": "$tags"}, {"$group": {"_id": "$tags", **TOTALS}}],
}


def order(number: int) -> Object:
    return {
        "_id": f"{number:06}",
        "region": f"region {random.randrange(10)}",
        "user": {"id": random.randrange(10_000), "name": "x" * 20},
        "note": "x" * 100,
        "tags": random.sample("abcdefgh", 2),
        "qty": random.randrange(10),
        "price": random.randrange(10_000) / 4,
    }


def call(method: str, **fields: Any) -> Any:
    node = os.environ["MESHSTORE_ENDPOINTS"].split(",")[0]
    body = json.dumps({"collection": "bench.orders", **fields}).encode()
    request = Request(f"http://{node}/meshstore.v1.Broker/{method}", body, {"Content-Type": "application/json"})
    with urlopen(request) as response:
        return json.load(response)


def milliseconds(*runs: Callable[[], Any]) -> list[float]:
    """The median time of each run. The runs alternate, since the speed of a machine varies."""
    rounds = [[timeit(run, number=1) for run in runs] for _ in range(ROUNDS)]
    return [1_000 * median(times) for times in zip(*rounds, strict=True)]


def compare(name: str, pipeline: list[Object], orders: Collection[Object]) -> None:
    def on_meshstore() -> Any:
        results = call("Aggregate", pipeline_json=json.dumps(pipeline))["documentsJson"]
        return json.loads(f"[{','.join(results)}]")

    def on_mongodb() -> list[Object]:
        return list(orders.aggregate(pipeline))

    if sorted(on_meshstore(), key=itemgetter("_id")) != sorted(on_mongodb(), key=itemgetter("_id")):
        sys.exit(f"{name}: the results differ")
    ours, theirs = milliseconds(on_meshstore, on_mongodb)
    print(f"{name:14} meshstore {ours:5.0f} ms, MongoDB {theirs:5.0f} ms, ratio {ours / theirs:.2f}")


def main(url: str) -> None:
    random.seed(1)
    client: MongoClient[Object] = MongoClient(url)
    orders = client.meshstore_bench.create_collection("orders")
    try:
        call("RequestCollection")
        for first in range(0, DOCUMENTS, BATCH):
            batch = [order(number) for number in range(first, first + BATCH)]
            call("Insert", documents_json=[json.dumps(document, separators=(",", ":")) for document in batch])
            orders.insert_many(batch)
        for name, pipeline in PIPELINES.items():
            compare(name, pipeline, orders)
    finally:
        orders.drop()


if __name__ == "__main__":
    main(*sys.argv[1:])
