#!/usr/bin/env python3
"""Patroni keeps a PostgreSQL of three alive on three nodes of meshstore or etcd, while the leaders of both are killed.

    tests/etcd/patroni.py --dcs meshstore --minutes 10

It fails if two primaries accept commits, if an acknowledged commit is lost, or if the database does not come back. It prints for
how long each fault stopped the commits. It needs Debian's postgresql, patroni and python3-etcd.
"""

import argparse
import itertools
import random
import shutil
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import servers
from postgres import SETTINGS, TTL, Commit, Machine, Writer


@dataclass(frozen=True)
class Outage:
    """The effect of a fault: the longest time without a commit, and whether there was a promotion."""

    fault: str
    seconds: float
    promoted: bool


class Database:
    """The machines, their DCS (Patroni's word for the store), and all acknowledged commits."""

    def __init__(self, dcs: servers.Cluster, machines: list[Machine]) -> None:
        self.dcs = dcs
        self.machines = machines
        self.commits: list[Commit] = []

    def whole(self) -> Machine:
        """Waits until there is a primary with two standbys, of which Patroni may promote one. Returns the primary."""
        return servers.until("a primary with two standbys", self.primary_of_all)

    def primary_of_all(self) -> Machine | None:
        # This is polled, and each poll queries every machine several times.
        time.sleep(0.5)
        primary = next((machine for machine in self.machines if machine.has_role("primary")), None)
        if primary is None or not any(machine.has_role("synchronous") for machine in self.machines):
            return None
        return (
            primary
            if primary.ask("SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'") == ["2"]
            else None
        )

    def since(self, moment: float) -> list[Commit]:
        """The synchronous commits that were sent after a moment."""
        recent = itertools.takewhile(lambda commit: commit.acknowledged > moment, reversed(self.commits))
        return [commit for commit in recent if commit.is_synchronous and commit.sent > moment][::-1]

    def next_commit(self) -> Commit:
        now = time.monotonic()
        return servers.until("a commit", lambda: self.since(now))[0]

    def suffer(self, fault: "Fault") -> Outage:
        """Injects a fault, waits for commits to resume, and restarts what was killed."""
        primary = self.whole()
        # Otherwise the fault would always hit the same point of Patroni's loop.
        time.sleep(random.uniform(0, 2))
        leader = self.dcs.leader()
        before = self.next_commit()
        killed = fault(primary, leader)
        after = self.next_commit()
        times = [before.acknowledged, *(commit.acknowledged for commit in self.since(before.acknowledged))]
        for victim in killed:
            victim.start()
        servers.until("the node that was killed", leader.is_ready)
        longest = max(later - earlier for earlier, later in itertools.pairwise(times))
        return Outage(fault.__name__.replace("_", " "), longest, after.timeline != before.timeline)


Victims = list[Machine | servers.Node]
Fault = Callable[[Machine, servers.Node], Victims]


def primary_alone(primary: Machine, _: servers.Node) -> Victims:
    primary.kill()
    return [primary]


def dcs_leader_alone(_: Machine, leader: servers.Node) -> Victims:
    """Kills only the DCS leader, which the primary should not notice.

    The wait is long enough for the primary's lease to expire if it cannot be renewed.
    """
    leader.kill()
    time.sleep(TTL + 3)
    return [leader]


def both_at_once(primary: Machine, leader: servers.Node) -> Victims:
    primary.kill()
    leader.kill()
    return [primary, leader]


def dcs_leader_as_lease_ends(primary: Machine, leader: servers.Node) -> Victims:
    """The DCS loses its leader at about the time when the standbys race for the key of the dead primary."""
    primary.kill()
    time.sleep(random.uniform(TTL - 2, TTL))
    leader.kill()
    return [primary, leader]


FAULTS: list[Fault] = [primary_alone, dcs_leader_alone, both_at_once, dcs_leader_as_lease_ends]


def second_primaries(commits: list[Commit]) -> list[str]:
    """Finds split brains.

    A timeline must belong to one machine, and must accept no commit that is sent after a later timeline has
    acknowledged one.
    """
    first: dict[int, Commit] = {}
    last: dict[int, Commit] = {}
    found = set()
    for commit in sorted(commits, key=lambda commit: commit.acknowledged):
        if (owner := first.setdefault(commit.timeline, commit).machine) != commit.machine:
            found.add(f"two primaries: {owner} and {commit.machine} both had timeline {commit.timeline}")
        last[commit.timeline] = max(commit, last.get(commit.timeline, commit), key=lambda commit: commit.sent)
    for old, new in itertools.combinations(sorted(first), 2):
        if last[old].sent > first[new].acknowledged:
            found.add(f"two primaries: {last[old]} was sent after {first[new]}")
    return sorted(found)


def losses(commits: list[Commit], machine: Machine) -> list[str]:
    """Finds lost commits: each machine must eventually have every synchronous commit."""
    rows = [commit.row for commit in commits if commit.is_synchronous]
    lost = set(rows)
    for _ in range(10):
        if not (lost := lost - set(machine.ask("SELECT * FROM proof") or [])):
            return []
        time.sleep(1)
    return [f"lost: {machine.name} lacks {len(lost)} of {len(rows)} commits, such as {min(lost)}"]


@contextmanager
def running(dcs: servers.Cluster, directory: Path) -> Iterator[Database]:
    """A database with an empty table."""
    with ExitStack() as cleanup:
        machines = [Machine(directory / f"pg-{n}", dcs.reserve(), dcs.reserve(), dcs.addresses) for n in (1, 2, 3)]
        for machine in machines:
            cleanup.callback(machine.kill)
            machine.start()
        database = Database(dcs, machines)
        if database.whole().ask("CREATE TABLE proof (row_name text)") is None:
            raise RuntimeError("the table could not be created")
        yield database


def torment(database: Database, minutes: float) -> list[Outage]:
    """Injects the faults in turn, each at least once, while two writers try each machine."""
    writers = [Writer(machine, waits, database.commits) for machine in database.machines for waits in (True, False)]
    for writer in writers:
        writer.start()
    outages: list[Outage] = []
    began = time.monotonic()
    faults = itertools.cycle(FAULTS)
    while time.monotonic() < began + 60 * minutes or len(outages) < len(FAULTS):
        outages.append(outage := database.suffer(next(faults)))
        promotion = ", promotion" if outage.promoted else ""
        print(f"{time.monotonic() - began:4.0f} s  {outage.fault}: {outage.seconds:.1f} s{promotion}", flush=True)
    database.whole()
    for writer in writers:
        writer.ends.set()
    for writer in writers:
        writer.join(10)
    return outages


def report(outages: list[Outage], commits: list[Commit]) -> None:
    print(f"\n{'seconds without a commit':26} {'faults':>6} {'promotions':>10} {'least':>6} {'median':>6} {'most':>6}")
    for fault in dict.fromkeys(outage.fault for outage in outages):
        seconds = [outage.seconds for outage in outages if outage.fault == fault]
        promotions = sum(outage.promoted for outage in outages if outage.fault == fault)
        spread = f"{min(seconds):6.1f} {statistics.median(seconds):6.1f} {max(seconds):6.1f}"
        print(f"{fault:26} {len(seconds):6} {promotions:10} {spread}")
    synchronous = sum(commit.is_synchronous for commit in commits)
    timelines = len({commit.timeline for commit in commits})
    print(f"{synchronous} synchronous and {len(commits) - synchronous} local commits on {timelines} timelines")


def log_files(dcs: servers.Cluster, directory: Path) -> list[Path]:
    return sorted([*dcs.directory.glob("*.log"), *directory.glob("*/*.log")])


def keep_logs(dcs: servers.Cluster, directory: Path, place: Path | None) -> None:
    if place:
        place.mkdir(parents=True, exist_ok=True)
        for log in log_files(dcs, directory):
            shutil.copy(log, place)


def print_ends(logs: list[Path]) -> None:
    for log in logs:
        print(f"== the end of {log.name}", *log.read_text(errors="replace").splitlines()[-20:], sep="\n", flush=True)


def prove(store: AbstractContextManager[servers.Cluster], minutes: float, logs: Path | None) -> list[str]:
    """Runs the test, and returns the violations."""
    with store as dcs, tempfile.TemporaryDirectory(prefix="meshstore-patroni-") as name, ExitStack() as cleanup:
        directory = Path(name)
        # The machines may run as another user.
        directory.chmod(0o711)
        cleanup.callback(keep_logs, dcs, directory, logs)
        database = cleanup.enter_context(running(dcs, directory))
        try:
            outages = torment(database, minutes)
        except TimeoutError:
            print_ends(log_files(dcs, directory))
            # A second primary may be the reason why standbys cannot follow.
            print(*second_primaries(database.commits), sep="\n")
            raise
        report(outages, database.commits)
        lost = [loss for machine in database.machines for loss in losses(database.commits, machine)]
        return second_primaries(database.commits) + lost


def as_shipped(given: argparse.Namespace) -> AbstractContextManager[servers.Cluster]:
    """Three nodes that sync, with their default election timeouts.

    `servers.SLOW_ELECTIONS` take over 4 s. A primary steps down if the DCS is silent for two thirds of `retry_timeout`.
    """
    if given.dcs == "etcd":
        return servers.etcd(given.etcd, 3, ["--unsafe-no-fsync=false"])
    return servers.meshstore(given.binary, 3)


def main() -> int:
    parser = servers.command_line(__doc__)
    parser.add_argument("--dcs", choices=["meshstore", "etcd"], default="meshstore", help="the store that Patroni uses")
    parser.add_argument("--minutes", type=float, default=10, help="for how long there are faults")
    parser.add_argument("--logs", type=Path, help="a directory to which all logs are copied in the end")
    given = parser.parse_args()
    print(f"Patroni on {given.dcs}, with {SETTINGS}", flush=True)
    wrong = prove(as_shipped(given), given.minutes, given.logs)
    print("\n".join(wrong) or "never two primaries, and no commit lost")
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
