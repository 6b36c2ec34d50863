"""Compares the CPU time of calls from Python and Go with that of etcd and MongoDB, each with its own client."""

import os
import platform
import shlex
import subprocess
import sys
from argparse import Namespace
from pathlib import Path
from statistics import median

from servers import ROOT, command_line

import documents
import go_client
import key_values
from measure import Case, S, Side

SUITES = [key_values, documents, go_client]
NAMES = [case.name for suite in SUITES for case in suite.CASES]
LEGEND = f"""\
CPU time of the client process and all three servers while the calls run, in µs per item. The systems take turns.
The ratio is meshstore's time divided by the peer's: the median of the rounds, and their range.

An item is a key, a change, a renewal, or a document that is returned. For `distinct`, `unindexed-sort` and
`index-build` it is a document of the collection. A lease is held for {key_values.LEASE_S} s, and its time includes
that of the idle servers. `-1` and `-16` are numbers of goroutines."""
COLUMNS = "| case | size | meshstore, µs | peer, µs | ratio |\n|---|---:|---:|---:|---:|"


def main() -> None:
    options = parse_options()
    command = shlex.join(["scripts/bench", "clients", *sys.argv[1:]])
    machine = f"{os.cpu_count()} processors, {platform.system()} {platform.release()}"
    lines = ["# Clients", "", f"`{command}`", "", machine, "", LEGEND]
    for suite in SUITES:
        cases = [case for case in suite.CASES if case.name in options.only]
        if not cases:
            continue
        with suite.sides(options) as (ours, theirs):
            lines += ["", f"## {title(ours)}, compared with {title(theirs)}", "", COLUMNS]
            for case in cases:
                lines.append(compare(case, ours, theirs, options))
                print(lines[-1], flush=True)
        options.out.write_text("\n".join(lines) + "\n")


def parse_options() -> Namespace:
    parser = command_line(__doc__)
    parser.prog = "scripts/bench clients"
    parser.add_argument("--only", type=lambda text: text.split(","), default=NAMES, help=f"from: {', '.join(NAMES)}")
    parser.add_argument("--scale", type=float, default=1, help="multiplies every size; at least 0.01 [1]")
    parser.add_argument("--rounds", type=int, default=5, help="turns of each system, after one to warm up [5]")
    parser.add_argument("--seconds", type=float, default=1, help="the minimum duration of a turn [1]")
    parser.add_argument("--out", type=Path, default=ROOT / "benches/results/clients.md", help="[%(default)s]")
    options = parser.parse_args()
    if unknown := set(options.only) - set(NAMES):
        parser.error(f"unknown cases: {', '.join(sorted(unknown))}; choose from {', '.join(NAMES)}")
    if options.scale < 0.01 or options.rounds < 1:
        parser.error("--scale must be at least 0.01, and --rounds at least 1")
    return options


def title(side: Side) -> str:
    output = subprocess.check_output([side.cluster.program, "--version"], text=True)
    version = output.splitlines()[0].split()[-1].removeprefix("v")
    return f"{side.cluster.program.name} {version} ({side.client})"


def compare(case: Case[S], ours: S, theirs: S, options: Namespace) -> str:
    """Measures a case, and returns its row of the table."""
    size = round(case.size * options.scale)
    our_workload = case.prepare(ours, size)
    their_workload = case.prepare(theirs, size)
    ours.turn(our_workload, seconds=0)
    theirs.turn(their_workload, seconds=0)
    our_us = []
    their_us = []
    for _ in range(options.rounds):
        our_us.append(ours.turn(our_workload, options.seconds) * 1e6 / size)
        their_us.append(theirs.turn(their_workload, options.seconds) * 1e6 / size)
    ratios = [our / their for our, their in zip(our_us, their_us, strict=True)]
    ratio = f"{median(ratios):.2f}× ({min(ratios):.2f} to {max(ratios):.2f})"  # noqa: RUF001
    return f"| {case.name} | {size:,} | {median(our_us):,.2f} | {median(their_us):,.2f} | {ratio} |"


if __name__ == "__main__":
    main()
