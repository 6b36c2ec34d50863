#!/usr/bin/env python3
"""Sends the same generated requests to a real etcd and to a follower of three nodes, and compares the answers.

A third of the requests go over gRPC, the others through the JSON gateway. The same seed gives the same requests. Revisions in
the report are etcd's. Exits with 1 at the first difference. `tests/etcd/check` installs what this needs:

    target/etcd/venv/bin/python tests/etcd/compare.py --requests 100000 --seed 1
"""

import argparse
import sys
from contextlib import ExitStack, closing

import servers
from comparison import DifferenceError
from comparison.client import Client
from comparison.generate import BAD_JSON, EVERYTHING, ODD_JSON, Generator, text
from comparison.pair import Pair
from comparison.watches import Watches


def step(pair: Pair, generator: Generator, watches: Watches) -> None:
    generator.now = pair.revisions.now
    if generator.chance(0.03):
        watches.step()
    elif generator.chance(0.005):
        pair.post(generator.random.choice(BAD_JSON + ODD_JSON))
    else:
        path, request = generator.request()
        if path == "kv/compaction":
            watches.prepare_compaction()
        answer = pair.call(path, request, over_grpc=generator.chance(1 / 3))
        generator.observe(answer)
        if path == "kv/compaction" and "code" not in answer:
            generator.compacted = request["revision"]


def tamper(pair: Pair) -> None:
    """Writes a different value for one key on each side, in step, so that only the data differs, not the revisions."""
    puts = [{"key": text(b"tampered"), "value": text(value)} for value in (b"one", b"other")]
    answers = [side.grpc("kv/put", put) for side, put in zip((pair.theirs, pair.ours), puts, strict=True)]
    theirs, ours = (int(answer["header"]["revision"]) for answer in answers)
    pair.revisions.learn(theirs, ours)


def restart(cluster: servers.Cluster, client: Client) -> None:
    """Kills all meshstore nodes, so that past revisions must be read from disk."""
    client.close()
    for node in cluster.nodes:
        node.kill()
    cluster.start()
    client.connect()
    servers.until("the last write", lambda: "header" in client.grpc("kv/range", {"key": text(b"any")}))


def compare(pair: Pair, cluster: servers.Cluster, options: argparse.Namespace) -> bool:
    generator = Generator(options.seed)
    number = 0
    with closing(Watches(pair, generator)) as watches:
        try:
            for number in range(1, options.requests + 1):
                step(pair, generator, watches)
                if number % options.restart_every == 0:
                    watches.reopen(meanwhile=lambda: restart(cluster, pair.ours))
                if number % 10_000 == 0:
                    print(f"{number} requests", flush=True)
            pair.check_future()
            if options.tamper:
                tamper(pair)
            watches.settle()
            pair.call("kv/range", EVERYTHING, over_grpc=True)
        except DifferenceError as difference:
            print(f"DIFFERENT at request {number} of seed {options.seed}\n{difference}")
            return False
    return True


def main() -> int:
    parser = servers.command_line(__doc__)
    parser.add_argument("--requests", type=int, default=2_000)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--restart-every", type=int, default=2_500, metavar="REQUESTS")
    parser.add_argument("--verbose", action="store_true", help="count the answers by their kind")
    parser.add_argument("--tamper", action="store_true", help="change a value of ours in the end; the run must fail")
    options = parser.parse_args()
    with ExitStack() as stack:
        theirs = stack.enter_context(servers.etcd(options.etcd)).nodes[0]
        ours = stack.enter_context(servers.meshstore(options.binary, size=3, settings=servers.SLOW_ELECTIONS))
        pair = Pair(*(stack.enter_context(closing(Client(node.client))) for node in (theirs, ours.follower())))
        if not compare(pair, ours, options):
            return 1
    for name, count in sorted(pair.outcomes.items()) + sorted(pair.allowed.items()) if options.verbose else []:
        print(f"{count:9} {name}")
    print(
        f"{options.requests} requests of seed {options.seed}: the same answers, and {pair.outcomes['watch events']} events"
    )
    return 0


if __name__ == "__main__":
    sys.exit(main())
