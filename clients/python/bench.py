"""Requests per second from one Python process: meshstore compared with etcd3 and pymongo, on three local nodes each.

    pip install ./clients/python etcd3==0.12.0 protobuf==3.20.3 pymongo
    python clients/python/bench.py

It needs `etcd` and `mongod` on the PATH, or in ETCD_BINARY and MONGOD_BINARY. Every write is on the disks of a majority before it
is acknowledged, and every read is linearizable. All clients talk to the leader, and take turns in short rounds.
"""

from __future__ import annotations

import argparse
import asyncio
import itertools
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Callable, NamedTuple, TypeVar

# Python puts this folder first on its path, where the sources would hide the installed package.
sys.path = [place for place in sys.path if Path(place).resolve() != Path(__file__).resolve().parent]

import etcd3
import pymongo

import meshstore
from meshstore.testing import LocalCluster

T = TypeVar("T")
Call = Callable[[int], Any]
Measure = Callable[[float], float]

VALUE = b"x" * 256
KEYS = 200
THREADS = 16
TASKS = 64
numbers = itertools.count()


class Row(NamedTuple):
    call: str
    callers: str
    ours: Measure
    other: str
    theirs: Measure


def document(number: int) -> dict[str, object]:
    return {"number": number, "type": "ship.docks", "user": {"id": "40817", "roles": ["a", "b"]}, "text": "x" * 160}


def in_threads(call: Call, count: int) -> Measure:
    def work(until: float) -> int:
        done = 0
        while time.perf_counter() < until:
            call(next(numbers))
            done += 1
        return done

    def measure(seconds: float) -> float:
        began = time.perf_counter()
        with ThreadPoolExecutor(count) as threads:
            return sum(threads.map(work, [began + seconds] * count)) / (time.perf_counter() - began)

    return measure


def in_tasks(call: Call, loop: asyncio.AbstractEventLoop) -> Measure:
    async def work(until: float) -> int:
        done = 0
        while time.perf_counter() < until:
            await call(next(numbers))
            done += 1
        return done

    async def measure(seconds: float) -> float:
        began = time.perf_counter()
        return sum(await asyncio.gather(*(work(began + seconds) for _ in range(TASKS)))) / (time.perf_counter() - began)

    return lambda seconds: loop.run_until_complete(measure(seconds))


def program(name: str) -> str:
    variable = f"{name.upper()}_BINARY"
    return os.environ.get(variable) or shutil.which(name) or sys.exit(f"{name} is not on the PATH; set {variable}")


def free_ports(cluster: LocalCluster, count: int) -> list[int]:
    """Ports for other servers, which stay claimed as long as the cluster's own."""
    return [int(cluster._claim_address().rpartition(":")[2]) for _ in range(count)]


def run(stack: ExitStack, command: list[str]) -> None:
    process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
    stack.callback(process.kill)


def once_ready(attempt: Callable[[], T]) -> T:
    until = time.monotonic() + 60
    while True:
        try:
            return attempt()
        except Exception:
            if time.monotonic() > until:
                raise
        time.sleep(0.2)


def start_etcd(stack: ExitStack, directory: Path, ports: list[int]) -> Any:
    """Takes three client ports and three peer ports. Returns a client of the leader."""
    urls = [f"http://127.0.0.1:{port}" for port in ports]
    members = ",".join(f"n{n}={urls[3 + n]}" for n in range(3))
    for n in range(3):
        options = [f"--name=n{n}", f"--data-dir={directory}/etcd-{n}", f"--initial-cluster={members}"]
        options += [f"--listen-client-urls={urls[n]}", f"--advertise-client-urls={urls[n]}"]
        options += [f"--listen-peer-urls={urls[3 + n]}", f"--initial-advertise-peer-urls={urls[3 + n]}"]
        run(stack, [program("etcd"), *options, "--log-level=error"])

    def client(port: int) -> Any:
        return etcd3.client("127.0.0.1", port, grpc_options=[("grpc.enable_http_proxy", 0)])

    leader = once_ready(lambda: client(ports[0]).status().leader.name)
    return client(ports[int(leader.removeprefix("n"))])


def start_mongodb(stack: ExitStack, directory: Path, ports: list[int]) -> str:
    """Returns the URL of the replica set."""
    hosts = []
    for port in ports:
        data = directory / f"mongodb-{port}"
        data.mkdir()
        options = ["--replSet=bench", "--bind_ip=127.0.0.1", f"--port={port}", f"--dbpath={data}", "--nounixsocket"]
        run(stack, [program("mongod"), *options])
        hosts.append(f"127.0.0.1:{port}")
    members = [{"_id": n, "host": host, "priority": int(n == 0)} for n, host in enumerate(hosts)]
    config = {"_id": "bench", "members": members, "settings": {"electionTimeoutMillis": 3000}}
    with pymongo.MongoClient(hosts[0], directConnection=True) as first:
        once_ready(lambda: first.admin.command("replSetInitiate", config))
    return f"mongodb://{','.join(hosts)}/?replicaSet=bench&w=majority&journal=true"


def rows(stack: ExitStack, directory: Path) -> list[Row]:
    cluster = stack.enter_context(LocalCluster(directory / "meshstore", size=3, engine="sled"))
    mongodb_url = start_mongodb(stack, directory, free_ports(cluster, 3))
    etcd = start_etcd(stack, directory, free_ports(cluster, 6))
    loop = asyncio.new_event_loop()
    db = stack.enter_context(cluster.connect(service="bench"))
    adb = loop.run_until_complete(meshstore.aio.connect(cluster.url, service="bench", env={}))
    values = db.namespace()
    avalues = adb.namespace()
    events = db.collection("events")
    aevents = adb.collection("events")
    mongo = stack.enter_context(pymongo.MongoClient(mongodb_url)).bench.events
    amongo = pymongo.AsyncMongoClient(mongodb_url).bench.events
    stack.callback(lambda: loop.run_until_complete(amongo.database.client.close()))
    events.declare()
    for n in range(KEYS):
        values.put(f"read/{n}", VALUE)
        etcd.put(f"read/{n}", VALUE)

    calls: list[tuple[str, Call, Call, str, Call]] = [
        (
            "put, 256 bytes",
            lambda n: values.put(f"key/{n}", VALUE),
            lambda n: avalues.put(f"key/{n}", VALUE),
            "etcd3",
            lambda n: etcd.put(f"key/{n}", VALUE),
        ),
        (
            "linearizable get",
            lambda n: values.get(f"read/{n % KEYS}"),
            lambda n: avalues.get(f"read/{n % KEYS}"),
            "etcd3",
            lambda n: etcd.get(f"read/{n % KEYS}"),
        ),
        (
            "insert a document",
            lambda n: events.insert(document(n)),
            lambda n: aevents.insert(document(n)),
            "pymongo",
            lambda n: mongo.insert_one(document(n)),
        ),
    ]
    found = []
    for name, ours, awaited, other, theirs in calls:
        found.append(Row(name, "1", in_threads(ours, 1), other, in_threads(theirs, 1)))
        found.append(Row(name, f"{THREADS} threads", in_threads(ours, THREADS), other, in_threads(theirs, THREADS)))
        if other == "pymongo":
            rival = (other, in_tasks(lambda n: amongo.insert_one(document(n)), loop))
        else:
            # etcd3 has no asyncio.
            rival = (f"{other}, in threads", in_threads(theirs, TASKS))
        found.append(Row(name, f"{TASKS} tasks", in_tasks(awaited, loop), *rival))
    return found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3, help="the table has the median of so many (default: 3)")
    parser.add_argument("--seconds", type=float, default=0.8, help="of each measurement (default: 0.8)")
    arguments = parser.parse_args()
    with ExitStack() as stack:
        table = rows(stack, Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="meshstore-bench-"))))
        print("| a second | callers | meshstore | other | | ratio |\n|---|---|---:|---:|---|---:|")
        for row in table:
            # The first round opens connections, and does not count.
            times = [0.2] + [arguments.seconds] * arguments.rounds
            rounds = [(row.ours(seconds), row.theirs(seconds)) for seconds in times][1:]
            ours, theirs = (statistics.median(rates) for rates in zip(*rounds))
            print(f"| {row.call} | {row.callers} | {ours:,.0f} | {theirs:,.0f} | {row.other} | {ours / theirs:.1f} |")


if __name__ == "__main__":
    main()
