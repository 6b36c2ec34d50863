"""Generates documents and pipelines, and prints them with MongoDB's results.

usage: python record_pipelines.py URL [SEED] > src/domain/documents/tests/data/pipelines.jsonl
"""

import json
import random
import sys
from datetime import datetime, timedelta
from random import choice, randint, sample
from typing import Any

from pymongo import MongoClient

Object = dict[str, Any]

DOCUMENTS = 30
PIPELINES = 500
# Values of every type. Fractions are exact in binary, since MongoDB rounds sums of the others.
MIXED: list[Any] = [None, 0, 1, 1.0, -2.5, 7, "", "a", "B", "10", True, False, [], [1, 3], [None], ["a", [2]], {"x": 1}]
SCALARS = ["region", "qty", "price", "paid", "at", "user.name", "user.age", "nothing"]
FIELDS = [*SCALARS, "mixed", "tags", "user", "items.n", "items.sku", "mixed.x"]
UNITS = ["year", "quarter", "month", "week", "day", "hour", "minute", "second"]
ZONES = ["UTC", "Europe/Berlin", "America/New_York", "Asia/Kolkata", "Australia/Sydney", "-03:30"]


def sometimes(probability: float) -> bool:
    return random.random() < probability


def sparse(members: Object) -> Object:
    """Leaves out some members, and makes some null."""
    return {name: None if sometimes(0.06) else value for name, value in members.items() if sometimes(0.9)}


def moment() -> datetime:
    """A time near a daylight saving transition, or near the turn of the year."""
    day = datetime.fromisoformat(choice(["2026-03-08", "2026-03-29", "2026-10-25", "2027-01-01", "1999-12-31"]))
    return day + timedelta(milliseconds=randint(-40_000_000, 100_000_000))


def document(number: int) -> Object:
    members = {
        "region": choice(["north", "south", "East", "öst"]),
        "qty": randint(-1, 5),
        "price": randint(0, 80) / 4,
        "paid": sometimes(0.5),
        "at": moment(),
        "user": sparse({"age": choice([20, 35, 50]), "name": choice("abc")}),
        "tags": sample("xyz", randint(0, 3)),
        "items": [sparse({"n": randint(1, 4), "sku": choice("pq")}) for _ in range(randint(0, 3))],
        "mixed": choice(MIXED),
    }
    return {"_id": f"{number:02}", **sparse(members)}


def condition() -> Object:
    operator = choice(["$gt", "$gte", "$lt", "$lte", "$ne"])
    conditions: list[Object] = [
        {"qty": {operator: randint(0, 4)}},
        {"at": {operator: moment()}},
        {"items.n": {operator: 2}},
        {"region": {choice(["$in", "$nin"]): ["north", None]}},
        {choice(FIELDS): {"$exists": sometimes(0.8)}},
        {"$or": [{"paid": True}, {"tags": "x"}]},
    ]
    return choice(conditions)


def date_trunc() -> Object:
    options = {"binSize": choice([2, 3, 15]), "timezone": choice(ZONES), "startOfWeek": choice(["monday", "sat"])}
    chosen = {name: value for name, value in options.items() if sometimes(0.5)}
    return {"$dateTrunc": {"date": "$at", "unit": choice(UNITS), **chosen}}


def expression(fields: list[str]) -> Any:
    return date_trunc() if sometimes(0.15) else "$" + choice(fields)


def unwind() -> Object:
    path = choice(["$tags", "$items", "$mixed"])
    options = {"preserveNullAndEmptyArrays": sometimes(0.7), **({"includeArrayIndex": "i"} if sometimes(0.5) else {})}
    return {"$unwind": path if sometimes(0.5) else {"path": path, **options}}


def sort(fields: list[str]) -> Object:
    """A total order, since MongoDB leaves the order of ties open."""
    return {"$sort": {field: choice([1, -1]) for field in [*fields, "_id"]}}


def window() -> list[Object]:
    return ([{"$skip": randint(0, 3)}] if sometimes(0.4) else []) + [{"$limit": randint(1, 8)}]


def project() -> Object:
    paths = sample(["region", "qty", "at", "user.name", "items.n", "mixed.x", "tags"], 3)
    if sometimes(0.25):
        return {"$project": dict.fromkeys(paths, 0)}
    function = {choice(["$sum", "$avg", "$min", "$max"]): choice(["$items.n", "$mixed", ["$qty", "$price"]])}
    computed = choice([expression(FIELDS), function, {"k": expression(FIELDS)}, ["$qty", "$nothing"]])
    return {"$project": {"_id": randint(0, 1), **dict.fromkeys(paths[: randint(0, 2)], 1), "v": computed}}


def group(key: Any) -> Object:
    names = sample(["sum", "avg", "min", "max", "first", "last", "push", "addToSet"], randint(1, 3))
    accumulators = {name: {"$" + name: expression([*FIELDS, "qty", "price", "mixed"])} for name in names}
    return {"$group": {"_id": key, "n": {"$sum": 1}, **accumulators}}


def pipeline() -> list[Object]:
    stages: list[Object] = [{"$match": condition()} for _ in range(choice([0, 0, 1, 1, 2]))]
    if sometimes(0.4):
        stages.append(sort([choice(FIELDS)] if sometimes(0.6) else sample(SCALARS, 2)))
    for _ in range(choice([0, 0, 0, 1, 1, 2])):
        stages.append(unwind())
    if sometimes(0.15):
        stages.append({"$match": condition()})
    pair = {"a": expression(SCALARS), "b": expression(FIELDS)}
    by_scalar = group(expression(SCALARS))
    endings: list[list[Object]] = [
        [group(choice([None, pair, expression(FIELDS)]))],
        [group(choice([date_trunc(), "$mixed", {"a": expression(FIELDS)}]))],
        [by_scalar, sort(["n"]), *window()],
        [by_scalar, {"$match": {"n": {"$gt": 1}}}, sort([])],
        [by_scalar, choice([{"$count": "groups"}, {"$group": {"_id": "$n", "least": {"$min": "$_id"}}}])],
        [project(), *window()],
        [*window(), project()],
        choice([window(), [{"$count": "n"}]]),
    ]
    return stages + choice(endings)


def as_text(time: datetime) -> str:
    return time.isoformat(timespec="milliseconds") + "Z"


def print_line(line: Object) -> None:
    print(json.dumps(line, default=lambda time: {"$date": as_text(time)}, separators=(",", ":"), ensure_ascii=False))


def main(url: str, seed: str = "1") -> None:
    random.seed(int(seed))
    client: MongoClient[Object] = MongoClient(url)
    collection = client.meshstore_recording.create_collection("orders")
    try:
        for number in range(DOCUMENTS):
            order = document(number)
            collection.insert_one(order)
            print_line({"document": order})
        for _ in range(PIPELINES):
            stages = pipeline()
            print_line({"pipeline": stages, "gives": list(collection.aggregate(stages))})
    finally:
        collection.drop()


if __name__ == "__main__":
    main(*sys.argv[1:])
