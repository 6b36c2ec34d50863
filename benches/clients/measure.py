"""What a case is, and how its CPU time is measured."""

import platform
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Generic, TypeVar

from servers import Cluster, until

S = TypeVar("S", bound="Side")

PYTHON = f"Python {platform.python_version()}"
# The share of a core below which a client and its servers count as idle.
IDLE_LOAD = 0.15


@dataclass
class Workload:
    """Only `run` is measured. It must return `expected`."""

    run: Callable[[], object]
    expected: object
    before: Callable[[], object] = lambda: None
    after: Callable[[], object] = lambda: None


@dataclass
class Case(Generic[S]):
    """`prepare` loads the data for a size, which is the number of items in one run."""

    name: str
    size: int
    prepare: Callable[[S, int], Workload]


class Side:
    """A client process and the servers of one system."""

    def __init__(self, cluster: Cluster, client: str, client_pid: int) -> None:
        self.cluster = cluster
        self.client = client
        self._pids = [client_pid, *(pid for node in cluster.nodes if (pid := node.pid()))]

    def turn(self, workload: Workload, seconds: float) -> float:
        """Repeats a workload for at least so long, and returns the CPU seconds per run."""
        runs = 0
        cpu_s = 0.0
        until("idle servers", self._is_idle)
        deadline = time.monotonic() + seconds
        while runs == 0 or time.monotonic() < deadline:
            workload.before()
            began = self._cpu_s()
            result = workload.run()
            cpu_s += self._cpu_s() - began
            runs += 1
            if result != workload.expected:
                raise RuntimeError(f"{self.cluster.program.name}: expected {workload.expected}, found {result}")
            workload.after()
        return cpu_s / runs

    def _is_idle(self) -> bool:
        interval_s = 0.25
        began = self._cpu_s()
        time.sleep(interval_s)
        return self._cpu_s() - began < IDLE_LOAD * interval_s

    def _cpu_s(self) -> float:
        # This is the clock of clock_getcpuclockid(3), which Python lacks. /proc counts only in ticks of 10 ms.
        return sum(time.clock_gettime(~pid << 3 | 2) for pid in self._pids)
