#!/usr/bin/env python3
"""Runs every command of etcdctl 3.5.1 against a real etcd and against meshstore, and compares what it prints.

Ids, revisions, sizes and times are masked. Any other difference must be listed in `DELIBERATE`. The parts `import` and `export`
test `meshstore etcd` instead. Exits with 1 if something differs.
"""

import difflib
import re
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import servers
from commands import cluster, copying, data, secured, users
from commands.shell import Shell

Part = Callable[[Shell], None]

PLAIN: list[Part] = [data.keys, data.past, data.transactions, data.leases, data.expiry, data.watches, data.locks]
PLAIN += [data.elections, data.mirror, cluster.endpoints, cluster.snapshots, users.management, users.logins]
PLAIN += [data.restarts, cluster.checks, cluster.leadership, cluster.members]
SECURED: list[Part] = [secured.certificates, secured.passwords]
COPIES = ["import", "export"]

# A pattern for commands, the reason why they differ, and a pattern for our whole output.
DELIBERATE = [
    (
        r"watch w/ .* # a put, then a deletion",
        "the events of one revision are in the order of their keys",
        r"DELETE\nw/a\n\nPUT\nw/b\n2\nPUT\nw/z\nend\n",
    ),
    (r"snapshot (status|restore) .*", "our files are not etcd's", r"(?s).*Error: .*\nexit 1\n"),
    (r"auth disable .* # with TLS", "TLS needs authentication", r"Error: .* is always enabled\nexit 1\n"),
    (
        r"member list -w json",
        "every header has a revision",
        r'\{"header":\{"cluster_id":N,"member_id":N,"revision":N,"raft_term":N\},"members":'
        r'\[(\{"ID":N,"name":"NAME","peerURLs":\["http://ADDRESS"\],"clientURLs":\["http://ADDRESS"\]\},?){3}\]\}\n',
    ),
    (
        r"lease grant 600 --user=bob.*",
        "leases need a grant of their own",
        r"Error: failed to grant lease \(etcdserver: permission denied\)\nexit 1\n",
    ),
]


@contextmanager
def plain_sides(tools: Path, binary: Path) -> Iterator[tuple[Shell, Shell]]:
    """Three etcd members and three meshstore nodes, each side called through a follower."""
    # Without the first flag etcd refuses to change its members during its first five seconds.
    flags = ["--strict-reconfig-check=false", "--election-timeout=2000", "--bcrypt-cost=4"]
    with servers.etcd(tools, 3, flags) as theirs, servers.meshstore(binary, 3, settings=servers.SLOW_ELECTIONS) as ours:
        yield Shell(tools, theirs, False, [theirs.follower()]), Shell(tools, ours, True, [ours.follower()])


def judge(line: str, theirs: str, ours: str, verbose: bool) -> str:
    """Returns same, deliberate or DIFFERENT."""
    listed = next(((reason, output) for command, reason, output in DELIBERATE if re.fullmatch(command, line)), None)
    if listed is None:
        verdict = "same" if theirs == ours else "DIFFERENT"
    else:
        verdict = "deliberate" if theirs != ours and re.fullmatch(listed[1], ours) else "DIFFERENT"
    if verbose or verdict == "DIFFERENT":
        print(f"{verdict}: etcdctl {line}" + (f"  ({listed[0]})" if listed else ""))
        lines = difflib.ndiff(theirs.splitlines(), ours.splitlines())
        print("".join(f"    {each[:600]}\n" for each in lines if not each.startswith("?")), end="")
    return verdict


def compare(part: Part, sides: tuple[Shell, Shell], verbose: bool) -> bool:
    with ThreadPoolExecutor() as threads:
        list(threads.map(part, sides))
    both = zip(sides[0].transcript, sides[1].transcript, strict=True)
    verdicts = [judge(line, theirs, ours, verbose) for (line, theirs), (_, ours) in both]
    for side in sides:
        side.transcript.clear()
    print(
        f"{part.__name__}: " + ", ".join(f"{verdicts.count(kind)} {kind}" for kind in sorted(set(verdicts))), flush=True
    )
    return "DIFFERENT" not in verdicts


def main() -> int:
    names = [part.__name__ for part in PLAIN + SECURED] + COPIES
    parser = servers.command_line(__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"some of: {', '.join(names)} [all]")
    parser.add_argument("--verbose", action="store_true", help="print all output; - is etcd's, and + is ours")
    parser.add_argument("--large", type=int, default=6, metavar="N", help="how many values of 1 MiB are copied")
    options = parser.parse_args()
    wanted = set(options.parts or names)
    tools = options.etcd.resolve()
    results = []
    if unknown := wanted - set(names):
        parser.error(f"there is no part {', '.join(unknown)}")
    for parts, start in ((PLAIN, plain_sides), (SECURED, secured.sides)):
        if chosen := [part for part in parts if part.__name__ in wanted]:
            with start(tools, options.binary) as sides:
                results += [compare(part, sides, options.verbose) for part in chosen]
    for verb in (verb for verb in COPIES if verb in wanted):
        print(f"{verb}: {copying.check(verb, tools, options.binary, options.large)}", flush=True)
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
