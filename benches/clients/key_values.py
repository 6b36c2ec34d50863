"""Keys, watches and leases from Python, compared with etcd and its gRPC client."""

import os
import time
from abc import ABC, abstractmethod
from argparse import Namespace
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from importlib.metadata import version
from itertools import islice
from typing import Any, TypeVar

import meshstore
import pyetcd
from servers import Cluster

import clusters
from measure import PYTHON, Case, Side, Workload

T = TypeVar("T")

VALUE = bytes(256)
# Leases have this TTL, and are held for as long. Clients renew them after a third of it.
LEASE_S = 6
GRPC_OPTIONS = [("grpc.enable_http_proxy", 0), ("grpc.max_receive_message_length", -1)]


def in_threads(count: int, call: Callable[[int], T]) -> list[T]:
    with ThreadPoolExecutor(16) as threads:
        return list(threads.map(call, range(count)))


class Store(Side, ABC):
    def __init__(self, cluster: Cluster, client: str) -> None:
        super().__init__(cluster, client, os.getpid())
        host, port = cluster.leader().client.split(":")
        self.etcd = pyetcd.client(host, int(port), grpc_options=GRPC_OPTIONS)

    @abstractmethod
    def entries(self, size: int) -> Workload: ...

    @abstractmethod
    def watch_backlog(self, size: int) -> Workload: ...

    @abstractmethod
    def held_leases(self, size: int) -> Workload: ...

    def lease_renewals(self, size: int) -> Workload:
        """Uses etcd's client with both systems."""
        leases = in_threads(size, lambda _: self.etcd.lease(3600))
        return Workload(lambda: self.renew(leases), size)

    def renew(self, leases: list[Any]) -> int:
        """Renews leases on one LeaseKeepAlive stream, and counts those that exist."""
        requests = (pyetcd.etcdrpc.LeaseKeepAliveRequest(ID=lease.id) for lease in leases)
        return sum(response.TTL > 0 for response in self.etcd.leasestub.LeaseKeepAlive(requests))


class Meshstore(Store):
    def __init__(self, cluster: Cluster, db: meshstore.Client) -> None:
        super().__init__(cluster, PYTHON)
        self.db = db

    def entries(self, size: int) -> Workload:
        in_threads(size, lambda n: self.db.state.put(f"entries/{n:07}", VALUE))
        return Workload(lambda: len(list(self.db.state.entries("entries/"))), size)

    def watch_backlog(self, size: int) -> Workload:
        values = self.db.namespace("watched")
        revision = values.put("marker", VALUE)
        in_threads(size, lambda n: values.put(f"watched/{n:07}", VALUE))

        def run() -> int:
            with values.watch(prefix="watched/", after=revision) as changes:
                return sum(change.value == VALUE for change in islice(changes, size))

        return Workload(run, size)

    def held_leases(self, size: int) -> Workload:
        leases: list[Any] = []

        def grant() -> None:
            leases[:] = in_threads(size, lambda _: self.db.lease(LEASE_S).acquire())

        def hold() -> int:
            time.sleep(LEASE_S)
            return sum(not lease.lost for lease in leases)

        return Workload(hold, size, before=grant, after=lambda: in_threads(size, lambda n: leases[n].release()))


class Etcd(Store):
    def entries(self, size: int) -> Workload:
        in_threads(size, lambda n: self.etcd.put(f"entries/{n:07}", VALUE))
        return Workload(lambda: len(list(self.etcd.get_prefix("entries/"))), size)

    def watch_backlog(self, size: int) -> Workload:
        revision = self.etcd.put("marker", VALUE).header.revision
        in_threads(size, lambda n: self.etcd.put(f"watched/{n:07}", VALUE))

        def run() -> int:
            events, cancel = self.etcd.watch_prefix("watched/", start_revision=revision + 1)
            received: int = sum(event.value == VALUE for event in islice(events, size))
            cancel()
            return received

        return Workload(run, size)

    def held_leases(self, size: int) -> Workload:
        """This client does not renew leases by itself, so it gets the cheapest way: all on one stream."""
        leases: list[Any] = []

        def grant() -> None:
            leases[:] = in_threads(size, lambda _: self.etcd.lease(LEASE_S))

        def renew_when_due() -> int:
            time.sleep(LEASE_S / 3)
            return self.renew(leases)

        def hold() -> int:
            return min(renew_when_due() for _ in range(3))

        return Workload(hold, size, before=grant, after=lambda: in_threads(size, lambda n: leases[n].revoke()))


CASES: list[Case[Store]] = [
    Case("python-entries", 10_000, lambda store, size: store.entries(size)),
    Case("python-watch-backlog", 10_000, lambda store, size: store.watch_backlog(size)),
    Case("python-held-leases", 500, lambda store, size: store.held_leases(size)),
    # The last case, since its leases remain.
    Case("etcd-api-lease-renewals", 1_000, Store.lease_renewals),
]


@contextmanager
def sides(options: Namespace) -> Iterator[tuple[Store, Store]]:
    with (
        clusters.meshstore(options.binary) as ours,
        clusters.etcd(options.etcd) as theirs,
        meshstore.connect(f"meshstore://{ours.leader().client}", env={}) as db,
    ):
        yield Meshstore(ours, db), Etcd(theirs, f"etcd-sdk-python {version('etcd-sdk-python')}")
