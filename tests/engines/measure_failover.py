"""Measures what the callers of a service see while its nearest instance fails, on three nodes with default settings."""

import argparse
import multiprocessing
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from multiprocessing.synchronize import Event
from typing import NamedTuple

import meshstore
from meshstore.testing import Cluster

from meshes import Mesh

MESH = "shop"
ROUTES = {"front-near": 1, "front-middle": 2, "front-far": 3}
SERVICE = "billing"
DEFAULT_TTL = 10
REQUEST_INTERVAL = 0.01
REQUEST_TIMEOUT = 15
"""Longer than the TTL, so that the request of a killed instance is answered."""
PROCESSES = multiprocessing.get_context("spawn")


class Seen(NamedTuple):
    requests: int
    failed: int
    slowest: float
    """The seconds that the slowest answered request took."""


def serve(endpoint: str, node: str, is_ready: Event, must_stop: Event, must_hang: Event) -> None:
    engine = meshstore.connect(endpoint).engine(MESH, node)
    engine.advertise(SERVICE)

    def handle(_: meshstore.Delivery) -> str:
        if must_hang.is_set():
            threading.Event().wait()
        return "paid"

    def obey() -> None:
        engine.ready()
        is_ready.set()
        must_stop.wait()
        engine.stop()

    threading.Thread(target=obey, daemon=True).start()
    engine.run(handle)


class Instance:
    """An engine in a process of its own."""

    def __init__(self, endpoint: str, node: str) -> None:
        self._is_ready, self._must_stop, self._must_hang = (PROCESSES.Event() for _ in range(3))
        arguments = (endpoint, node, self._is_ready, self._must_stop, self._must_hang)
        self._process = PROCESSES.Process(target=serve, args=arguments, daemon=True)
        self._process.start()
        self._is_ready.wait()

    def stop(self) -> None:
        self._must_stop.set()
        self._process.join()

    def kill(self) -> None:
        self._process.kill()
        self._process.join()

    def hang(self) -> None:
        self._must_hang.set()


def observe(caller: meshstore.EngineRunner, fault: Callable[[], None]) -> Seen:
    """Makes requests at a fixed rate, from a second before the fault until three seconds after it."""

    def request() -> float:
        began = time.monotonic()
        caller.request(meshstore.Service(SERVICE), "order", timeout=REQUEST_TIMEOUT)
        return time.monotonic() - began

    def story() -> None:
        time.sleep(1)
        fault()
        time.sleep(3)

    calls = []
    with ThreadPoolExecutor(max_workers=512) as pool:
        told = pool.submit(story)
        while not told.done():
            calls.append(pool.submit(request))
            time.sleep(REQUEST_INTERVAL)
        told.result()
    answered = [call.result() for call in calls if call.exception() is None]
    return Seen(len(calls), len(calls) - len(answered), max(answered))


def report(title: str, rounds: list[Seen], target: float = REQUEST_TIMEOUT, failures_per_round: int = 0) -> bool:
    """Prints a row of the table. Returns whether the target is met."""
    requests, failed = sum(seen.requests for seen in rounds), sum(seen.failed for seen in rounds)
    slowest = max(seen.slowest for seen in rounds)
    is_met = slowest <= target and failed <= failures_per_round * len(rounds)
    print(f"| {title} | {slowest:.2f} s | {failed} of {requests} | {'met' if is_met else 'missed'} |")
    return is_met


def measure(cluster: Cluster, caller: meshstore.EngineRunner, rounds: int) -> bool:
    instances = {node: Instance(cluster.endpoint, node) for node in ("near", "middle", "far")}

    def fail_nearest(fault: Callable[[Instance], None]) -> Seen:
        seen = observe(caller, lambda: fault(instances["near"]))
        instances["near"].kill()
        instances["near"] = Instance(cluster.endpoint, "near")
        return seen

    def restart_all() -> None:
        for node, instance in instances.items():
            instance.stop()
            instances[node] = Instance(cluster.endpoint, node)

    print("| The nearest instance | Slowest answer | Failed | Target |\n|---|---|---|---|")
    are_met = [
        # Shows the pauses that the machine causes.
        report("keeps running", [observe(caller, lambda: None) for _ in range(rounds)]),
        report("is stopped", [fail_nearest(Instance.stop) for _ in range(rounds)], 0.2),
        report("is killed", [fail_nearest(Instance.kill) for _ in range(rounds)], DEFAULT_TTL + 1),
        # The request on which the handler hangs times out.
        report("hangs", [fail_nearest(Instance.hang) for _ in range(rounds)], 2, failures_per_round=1),
        report("and both others restart in turn", [observe(caller, restart_all) for _ in range(rounds)]),
    ]
    return all(are_met)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5, help="how often each fault happens (default: 5)")
    rounds = parser.parse_args().rounds
    if rounds < 1:
        parser.error("--rounds must be 1 or more")
    with Cluster(3) as cluster, closing(Mesh(cluster, MESH, ["front", "near", "middle", "far"], ROUTES)) as mesh:
        caller = mesh.db.engine(MESH, "front")
        threading.Thread(target=caller.run, args=[lambda _: None], daemon=True).start()
        caller.ready()
        are_met = measure(cluster, caller, rounds)
        caller.stop()
    raise SystemExit(0 if are_met else "a target was missed")


if __name__ == "__main__":
    main()
