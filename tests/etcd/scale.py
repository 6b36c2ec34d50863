#!/usr/bin/env python3
"""Measures one node with a long history, and one with much data, through the JSON gateway. Use a release build."""

import base64
import http.client
import json
import os
import re
import time
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import servers
from servers import Node

ALL = {"key": "AA==", "range_end": "AA=="}
BATCH = 100
LARGE_VALUE_BYTES = 10 << 10


@contextmanager
def post(node: Node, path: str, body: str) -> Iterator[http.client.HTTPResponse]:
    with closing(http.client.HTTPConnection(node.client)) as connection:
        connection.request("POST", f"/v3/{path}", body, {"grpc-timeout": "300S"})
        answer = connection.getresponse()
        if answer.status != 200:
            raise RuntimeError(f"{path}: {answer.read().decode()}")
        yield answer


def call(node: Node, path: str, request: object) -> Any:
    with post(node, path, json.dumps(request)) as answer:
        return json.load(answer)


def key(number: int) -> str:
    return base64.b64encode(b"/objects/%09d" % number).decode()


def put(node: Node, numbers: Iterable[int], value_bytes: int) -> None:
    puts = [{"key": key(number), "value": base64.b64encode(os.urandom(value_bytes)).decode()} for number in numbers]
    call(node, "kv/txn", {"success": [{"request_put": one} for one in puts]})


@contextmanager
def measured(node: Node, what: str) -> Iterator[None]:
    process = Path(f"/proc/{node.pid()}")

    def peak_mib() -> int:
        return int(re.findall(r"VmHWM:\s*(\d+)", (process / "status").read_text())[0]) >> 10

    (process / "clear_refs").write_text("5")
    before = peak_mib()
    began = time.monotonic()
    yield
    print(f"{what}: {time.monotonic() - began:.1f} s; {before} MiB resident before, at most {peak_mib()}", flush=True)


def file_mib(node: Node) -> int:
    metrics = (servers.fetch(node.client, "/metrics") or b"").decode()
    return int(re.findall(r"\netcd_mvcc_db_total_size_in_bytes (\d+)", metrics)[0]) >> 20


def long_history(node: Node, changes: int) -> None:
    keys = changes // 5
    with measured(node, f"{changes} changes of {keys} keys"):
        for first in range(0, changes, BATCH):
            put(node, (number % keys for number in range(first, first + BATCH)), 256)
    with post(node, "watch", json.dumps({"create_request": ALL | {"start_revision": 1}})) as lines:
        seen = 0
        for part in (1, 2):
            with measured(node, f"a watch of them, half {part}"):
                while seen < part * changes // 2:
                    seen += next(lines).count(b'"mod_revision"')
    with measured(node, "deleting all keys"):
        revision = call(node, "kv/deleterange", ALL)["header"]["revision"]
    before = file_mib(node)
    with measured(node, "a physical compaction"):
        call(node, "kv/compaction", {"revision": revision, "physical": True})
    with measured(node, "until half of the space is free"):
        servers.until("free space", lambda: file_mib(node) <= before // 2)
    print(f"data files: {before} MiB, then {file_mib(node)}")


def much_data(node: Node, gib: int) -> None:
    keys = (gib << 30) // LARGE_VALUE_BYTES
    with measured(node, f"writing {gib} GiB"):
        for first in range(0, keys, BATCH):
            put(node, range(first, first + BATCH), LARGE_VALUE_BYTES)
    with measured(node, "counting the keys"):
        revision = call(node, "kv/range", ALL | {"count_only": True})["header"]["revision"]
    with measured(node, "listing them in pages"):
        for first in range(0, keys, BATCH):
            call(node, "kv/range", ALL | {"key": key(first), "limit": BATCH, "revision": revision})


def main() -> None:
    parser = servers.command_line(__doc__)
    parser.add_argument("--changes", type=int, default=1_000_000, help="0 leaves that part out")
    parser.add_argument("--gib", type=int, default=8, help="0 leaves that part out")
    options = parser.parse_args()
    for measure, size in ((long_history, options.changes), (much_data, options.gib)):
        if size:
            # Log segments have the size that they have in production.
            with servers.meshstore(options.binary, settings=["raft.segment_mib=64"]) as cluster:
                measure(cluster.nodes[0], size)


if __name__ == "__main__":
    main()
