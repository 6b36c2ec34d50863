#!/usr/bin/env python3
"""Sends the same generated requests to a real etcd and to a follower of three nodes, and compares the answers.

A third of the requests go over gRPC, the others through the JSON gateway. The same seed gives the same requests. Revisions in
the report are etcd's. Exits with 1 at the first difference. `tests/etcd/check` installs what this needs:

    target/etcd/venv/bin/python tests/etcd/compare.py --requests 100000 --seed 1
"""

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
    """Writes one key with different values, and keeps the revisions in step, so that only the data can betray it."""
    puts = [{"key": text(b"tampered"), "value": text(value)} for value in (b"one", b"other")]
    answers = [side.grpc("kv/put", put) for side, put in zip((pair.theirs, pair.ours), puts, strict=True)]
    theirs, ours = (int(answer["header"]["revision"]) for answer in answers)
    pair.revisions.learn(theirs, ours)


def compare(pair: Pair, requests: int, seed: int, tampers: bool) -> bool:
    generator = Generator(seed)
    number = 0
    with closing(Watches(pair, generator)) as watches:
        try:
            for number in range(1, requests + 1):
                step(pair, generator, watches)
                if number % 10_000 == 0:
                    print(f"{number} requests", flush=True)
            pair.check_future()
            if tampers:
                tamper(pair)
            watches.settle()
            pair.call("kv/range", EVERYTHING, over_grpc=True)
        except DifferenceError as difference:
            print(f"DIFFERENT at request {number} of seed {seed}\n{difference}")
            return False
    return True


def main() -> int:
    parser = servers.command_line(__doc__)
    parser.add_argument("--requests", type=int, default=2_000)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--verbose", action="store_true", help="count the answers by their kind")
    parser.add_argument("--tamper", action="store_true", help="change a value of ours in the end; the run must fail")
    options = parser.parse_args()
    with ExitStack() as stack:
        theirs = stack.enter_context(servers.etcd(options.etcd)).nodes[0]
        ours = stack.enter_context(servers.meshstore(options.binary, size=3)).follower()
        pair = Pair(*(stack.enter_context(closing(Client(node.client))) for node in (theirs, ours)))
        if not compare(pair, options.requests, options.seed, options.tamper):
            return 1
    for name, count in sorted(pair.outcomes.items()) + sorted(pair.allowed.items()) if options.verbose else []:
        print(f"{count:9} {name}")
    print(
        f"{options.requests} requests of seed {options.seed}: the same answers, and {pair.outcomes['watch events']} events"
    )
    return 0


if __name__ == "__main__":
    sys.exit(main())
