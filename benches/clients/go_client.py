"""The Go client, compared with etcd and its Go client. The program in go/ makes the calls."""

import json
from argparse import Namespace
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from subprocess import PIPE, Popen

from servers import Cluster, environment

import clusters
from key_values import LEASE_S
from measure import Case, Side, Workload


class Driver(Side):
    def __init__(self, cluster: Cluster, system: str) -> None:
        command = ["go-client", system, cluster.leader().client]
        self._process = Popen(command, env=environment(), stdin=PIPE, stdout=PIPE, text=True)
        cluster.cleanup.enter_context(self._process)
        cluster.cleanup.callback(self._process.kill)
        super().__init__(cluster, self._read_line(), self._process.pid)

    def request(self, operation: str, count: int, prefix: str = "", goroutines: int = 16) -> int:
        """Returns how many items succeeded."""
        fields = {"operation": operation, "count": count, "prefix": prefix, "goroutines": goroutines}
        print(json.dumps({**fields, "seconds": LEASE_S}), file=self._process.stdin, flush=True)
        return int(self._read_line())

    def _read_line(self) -> str:
        line = self._process.stdout and self._process.stdout.readline()
        if not line:
            raise RuntimeError("the Go program has failed; its error is above")
        return line.strip()


def put(driver: Driver, size: int, goroutines: int) -> Workload:
    return Workload(lambda: driver.request("put", size, "put/", goroutines), size)


def read(driver: Driver, size: int, operation: str, goroutines: int = 1) -> Workload:
    prefix = f"{operation}/"
    driver.request("put", size, prefix)
    return Workload(lambda: driver.request(operation, size, prefix, goroutines), size)


def held_leases(driver: Driver, size: int) -> Workload:
    return Workload(
        lambda: driver.request("hold", size),
        size,
        before=lambda: driver.request("grant", size),
        after=lambda: driver.request("revoke", size),
    )


CASES: list[Case[Driver]] = [
    Case("go-put-1", 500, partial(put, goroutines=1)),
    Case("go-put-16", 2_000, partial(put, goroutines=16)),
    Case("go-get-1", 500, partial(read, operation="get", goroutines=1)),
    Case("go-get-16", 2_000, partial(read, operation="get", goroutines=16)),
    Case("go-range", 10_000, partial(read, operation="list")),
    Case("go-watch-backlog", 10_000, partial(read, operation="watch")),
    Case("go-held-leases", 500, held_leases),
]


@contextmanager
def sides(options: Namespace) -> Iterator[tuple[Driver, Driver]]:
    with clusters.meshstore(options.binary) as ours, clusters.etcd(options.etcd) as theirs:
        yield Driver(ours, "meshstore"), Driver(theirs, "etcd")
