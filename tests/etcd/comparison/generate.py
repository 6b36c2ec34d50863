"""Generates requests. They use few keys and leases, and etcd's earlier responses, so that they interact."""

import base64
import random
from collections.abc import Callable
from typing import Any

from comparison import Message

KEYS = [
    b"a",
    b"a/",
    b"a/1",
    b"a/2",
    b"a/3",
    b"a/1/x",
    b"a0",
    b"ab",
    b"b",
    b"b/1",
    b"b/2",
    b"c",
    "é✓".encode(),
    b"k" * 1024,
]
KEYS += [b"\0", b"\0\0", b"\0\1", b"a\0", b"a\0b", b"a\xff", b"a\xff\xff", b"\x80", b"\xfe", b"\xff", b"\xff\xff"]
KEYS += [b"n/%d" % number for number in range(10)]
# Keys that are only written all at once, so that ranges have several hundred keys now and then.
CROWD = [b"m/%03d" % number for number in range(360)]
# Only this key gets empty values, and all others are unique. So an order by value has no ties, which `keys_only` would hide.
MAY_BE_EMPTY = b"a/2"
LEASES = [1, 2, 3, 255, 2**32, 2**53 + 1, 2**63 - 1, -1, -(2**63)]
# A compare that never holds.
NEVER = {"key": "YQ==", "target": "VERSION", "result": "LESS", "version": 0}
COMPARED = {
    "VERSION": "version",
    "CREATE": "create_revision",
    "MOD": "mod_revision",
    "VALUE": "value",
    "LEASE": "lease",
}
BAD_JSON = ["{", "[]", "7", '{"key":"!"}', '{"key":7}', '{"key":"YQ==","limit":"x"}', '{"key":"YQ==","keys_only":3}']
ODD_JSON = [
    "",
    "{}",
    '{"key":"YQ==","unknown":[1]}',
    '{"key":"YQ==","range_end":null}',
    '{"key":"YQ==","rangeEnd":"Yg==","keysOnly":true,"limit":"2"}',
    '{"key":"YQ==","range_end":"Yg==","sort_order":2,"sort_target":0}',
]


def text(data: bytes) -> str:
    return base64.b64encode(data).decode()


def covers(span: Message, key: str) -> bool:
    """Whether the `key` and `range_end` of a request include a key."""
    start, end, name = (base64.b64decode(part) for part in (span.get("key", ""), span.get("range_end", ""), key))
    return name == start if not end else start <= name and (end == b"\0" or name < end)


EVERYTHING = {"key": text(b"\0"), "range_end": text(b"\0")}


def _writes(operation: Message, kind: str) -> list[Message]:
    nested = operation.get("request_txn", {})
    inner = nested.get("success", []) + nested.get("failure", [])
    return [operation[kind]] if kind in operation else [write for each in inner for write in _writes(each, kind)]


def puts_and_deletes_a_key(branch: list[Message]) -> bool:
    """Whether one operation could delete what another puts, at any depth."""
    puts = [(one, put) for one in branch for put in _writes(one, "request_put")]
    deletes = [(one, delete) for one in branch for delete in _writes(one, "request_delete_range")]
    nested = [one.get("request_txn", {}).get(name, []) for one in branch for name in ("success", "failure")]
    clashes = (one is not other and covers(span, put["key"]) for one, put in puts for other, span in deletes)
    return any(clashes) or any(puts_and_deletes_a_key(inner) for inner in nested if inner)


class Generator:
    """The request generator. `now` and `compacted` are etcd revisions."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.now = 1
        self.compacted = 0
        self._seen: dict[str, Message] = {}
        self._serial = 0

    def chance(self, share: float) -> bool:
        return self.random.random() < share

    def observe(self, answer: Message) -> None:
        """Remembers the keys that etcd has returned."""
        self._seen.update((found["key"], found) for found in answer.get("kvs", []) if "value" in found)

    def request(self) -> tuple[str, Message]:
        """A path of the gateway, and a request for it."""
        kinds: list[tuple[float, str, Callable[[], Message]]] = [
            (26, "kv/range", self._range),
            (3, "kv/range", lambda: EVERYTHING),
            (24, "kv/put", self._put),
            (5, "kv/deleterange", self._delete),
            (28, "kv/txn", self._harmless_txn),
            (0.3, "kv/txn", self._wide_txn),
            (0.02, "kv/put", lambda: {"key": self._key(), "value": text(bytes(1600 << 10))}),
            (0.8, "kv/compaction", lambda: {"revision": self.revision(), "physical": self.chance(0.3)}),
            (4, "lease/grant", self._grant),
            (1.2, "lease/revoke", lambda: {"ID": self._lease()}),
            (1, "lease/keepalive", lambda: {"ID": self._lease()}),
            (2.5, "lease/timetolive", lambda: {"ID": self._lease(), "keys": self.chance(0.7)}),
            (1, "lease/leases", dict),
        ]
        ((_, path, make),) = self.random.choices(kinds, [weight for weight, _, _ in kinds])
        return path, make()

    def watch(self) -> Message:
        """A request to create a watch. It starts no later than at the next revision, and at no negative one."""
        return self._span(0.75) | self._some(
            start_revision=(0.5, lambda: max(0, min(self.revision(), self.now + 1))),
            prev_kv=(0.5, lambda: True),
            filters=(0.3, lambda: self.random.choices(["NOPUT", "NODELETE"], k=self.random.randint(1, 2))),
            progress_notify=(0.2, lambda: True),
            fragment=(0.2, lambda: True),
            watch_id=(0.3, lambda: self.random.randint(1, 12)),
        )

    def revision(self) -> int:
        """Picks a revision: usually a retained one, otherwise a boundary value."""
        if self.chance(0.7):
            return self.random.randint(max(self.compacted, 1), self.now)
        edges = [self.compacted - 1, self.compacted, self.compacted + 1, self.now, self.now + 1, self.now + 1000]
        return self.random.choice([*edges, 1, 0, -1])

    def _some(self, **fields: tuple[float, Callable[[], Any]]) -> Message:
        return {name: make() for name, (share, make) in fields.items() if self.chance(share)}

    def _key(self) -> str:
        return "" if self.chance(0.004) else text(self.random.choice(KEYS))

    def _lease(self) -> int:
        return self.random.choice([0, 77]) if self.chance(0.05) else self.random.choice(LEASES)

    def _value(self, key: str) -> str:
        if key == text(MAY_BE_EMPTY) and self.chance(0.5):
            return ""
        self._serial += 1
        size = 70_000 if self.chance(0.0005) else self.random.choice([0, 1, 3, 20, 300])
        return text(self.random.randbytes(size) + b"%d" % self._serial)

    def _span(self, share_of_ranges: float) -> Message:
        if not self.chance(share_of_ranges):
            return {"key": self._key()}
        low, high = sorted(self.random.choices(KEYS, k=2))
        prefix = self.random.choice([b"a", b"a/", b"b/", b"n/", b"m/", b"m/1", b"\0"])
        by_prefix = (prefix, prefix[:-1] + bytes([prefix[-1] + 1]))
        spans = [(low, high), by_prefix, (low, b"\0"), (b"\0", b"\0"), (high, low), (low, low + b"\0"), (b"", high)]
        ((start, end),) = self.random.choices(spans, [30, 35, 12, 12, 5, 5, 1])
        return {"key": text(start), "range_end": text(end)}

    def _bound(self) -> int:
        seen = self._seen.get(self._key(), {})
        return int(seen.get(self.random.choice(["mod_revision", "create_revision"]), 0)) or self.revision()

    def _range(self) -> Message:
        return self._span(0.75) | self._some(
            limit=(0.4, lambda: self.random.choice([1, 1, 2, 3, 5, 10, 100, -1, 2**62])),
            revision=(0.25, self.revision),
            sort_order=(0.4, lambda: self.random.choice(["NONE", "ASCEND", "DESCEND"])),
            sort_target=(0.4, lambda: self.random.choice(["KEY", "VERSION", "CREATE", "MOD", "VALUE"])),
            serializable=(0.15, lambda: True),
            keys_only=(0.15, lambda: True),
            count_only=(0.08, lambda: True),
            min_mod_revision=(0.08, self._bound),
            max_mod_revision=(0.08, self._bound),
            min_create_revision=(0.08, self._bound),
            max_create_revision=(0.08, self._bound),
        )

    def _inner_range(self) -> Message:
        """Leaves out two things that are known to differ inside a transaction.

        etcd 3.5.1 reports a negative revision as compacted, though it means the current revision. And in meshstore a
        key that the transaction has put is later than any bound in the future.
        """
        request = self._range()
        if request.get("revision", 0) < 0:
            del request["revision"]
        return request | {name: min(request[name], self.now) for name in request if name.startswith(("min_", "max_"))}

    def _put(self) -> Message:
        put: Message = {"key": self._key()} | self._some(
            prev_kv=(0.4, lambda: True), ignore_value=(0.06, lambda: True), ignore_lease=(0.06, lambda: True)
        )
        if "ignore_value" not in put or self.chance(0.1):
            put["value"] = self._value(put["key"])
        if self.chance(0.1 if "ignore_lease" in put else 0.25):
            put["lease"] = self._lease()
        return put

    def _delete(self) -> Message:
        return self._span(0.25) | self._some(prev_kv=(0.5, lambda: True))

    def _grant(self) -> Message:
        """Generates a lease grant whose TTL outlasts the comparison."""
        return {
            "ID": self.random.choice(LEASES),
            "TTL": self.random.choice([86_400, 100_001, 2_592_000, 9_000_000_001]),
        }

    def _compare(self) -> Message:
        span = self._span(0.25)
        target = self.random.choice(list(COMPARED))
        field = COMPARED[target] if self.chance(0.95) else self.random.choice(list(COMPARED.values()))
        known = self._seen.get(span["key"] if self.chance(0.7) else self._key(), {}) if self.chance(0.8) else {}
        right = known.get(field, "") if field == "value" else int(known.get(field, 0))
        result = self.random.choice(["EQUAL", "NOT_EQUAL", "GREATER", "LESS"])
        return span | {"target": target, "result": result} | self._some(**{field: (0.97, lambda: right)})

    def _operation(self, depth: int) -> Message:
        kinds: list[tuple[float, str, Callable[[], Message]]] = [
            (35, "request_range", self._inner_range),
            (40, "request_put", self._put),
            (12, "request_delete_range", self._delete),
            (13 if depth < 3 else 0, "request_txn", lambda: self._txn(depth + 1)),
        ]
        ((_, name, make),) = self.random.choices(kinds, [weight for weight, _, _ in kinds])
        return {} if self.chance(0.002) else {name: make()}

    def _txn(self, depth: int) -> Message:
        return {
            "compare": [self._compare() for _ in range(self.random.choice([0, 1, 1, 1, 2, 3]))],
            "success": [self._operation(depth) for _ in range(self.random.randint(0, 4))],
            "failure": [self._operation(depth) for _ in range(self.random.randint(0, 3))],
        }

    def _harmless_txn(self) -> Message:
        """A branch that puts and deletes a key is never taken: etcd might apply what meshstore refuses."""
        txn = self._txn(0)
        for branch in (txn["success"], txn["failure"]):
            if puts_and_deletes_a_key(branch):
                return {"compare": [NEVER], "success": branch}
        return txn

    def _wide_txn(self) -> Message:
        """About as many operations as are allowed, some of them nested."""
        keys = [text(key) for key in self.random.sample(CROWD, self.random.choice([100, 126, 127, 128, 129]))]
        lease = self._some(lease=(0.3, self._lease))
        puts: list[Message] = [{"request_put": {"key": key, "value": self._value(key)} | lease} for key in keys]
        return {"success": puts if self.chance(0.6) else [*puts[:50], {"request_txn": {"success": puts[50:]}}]}
