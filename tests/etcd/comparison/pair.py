"""Sends one request to both sides, and compares the responses.

Ids are ignored, and meshstore's revisions are translated. Any other difference must be declared with `Pair.allow`, here
or in `watches.py`. Each such case is counted, and printed at the end.
"""

import itertools
import json
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from comparison import DifferenceError, Message
from comparison.client import Client
from comparison.generate import EVERYTHING, NEVER, puts_and_deletes_a_key
from comparison.revisions import Revisions

DUPLICATE = {"code": 3, "message": "etcdserver: duplicate key given in txn request"}
DUPLICATE_AT_GATEWAY = DUPLICATE | {"error": DUPLICATE["message"], "http": 400}
# The sort targets that can have ties.
TIED = {"VERSION": "version", "CREATE": "create_revision", "MOD": "mod_revision"}


def revision_of(answer: Message) -> int:
    return int(answer.get("result", answer).get("header", {}).get("revision", 0))


def without_ids(answer: Message) -> Message:
    """Masks the ids and the term in the header, which only have to be present."""
    if "result" in answer:
        return answer | {"result": without_ids(answer["result"])}
    if "header" not in answer:
        return answer
    return answer | {"header": {name: item if name == "revision" else "*" for name, item in answer["header"].items()}}


def shown(message: object) -> str:
    """Formats a message as JSON, with long strings truncated."""

    def cut(value: Any) -> Any:
        if isinstance(value, dict):
            return {name: cut(item) for name, item in sorted(value.items())}
        if isinstance(value, list):
            return [cut(item) for item in value]
        return f"{value[:12]}...{len(value)}" if isinstance(value, str) and len(value) > 200 else value

    return json.dumps(cut(message), separators=(",", ":"))


def _ties(answer: Message, field: str) -> list[object]:
    """The groups of keys that sort equally. If a limit may have truncated the last group, its keys are masked."""
    groups = [list(group) for _, group in itertools.groupby(answer.get("kvs", []), lambda found: found.get(field))]
    if answer.get("more") and groups:
        groups[-1] = [{"key": "", field: found.get(field)} for found in groups[-1]]
    return [sorted(group, key=lambda found: found["key"]) for group in groups]


class Pair:
    """A real etcd and a meshstore node, both initially empty."""

    def __init__(self, theirs: Client, ours: Client) -> None:
        self.theirs = theirs
        self.ours = ours
        # meshstore's first write enables the feature, which creates a revision even if that write changes nothing.
        self.revisions = Revisions(revision_of(ours.grpc("kv/deleterange", EVERYTHING)))
        self._thread = ThreadPoolExecutor(1)
        self.outcomes: Counter[str] = Counter()
        self.allowed: Counter[str] = Counter()

    def allow(self, reason: str) -> None:
        self.allowed[reason] += 1

    def call(self, path: str, request: Message, over_grpc: bool) -> Message:
        """Sends a request to both sides, compares the responses, and returns etcd's."""
        send = Client.grpc if over_grpc else Client.gateway
        meanwhile = self._thread.submit(send, self.theirs, path, request)
        ours = send(self.ours, path, self.revisions.to_ours(request))
        theirs = meanwhile.result()
        self.outcomes[f"{path}: {theirs.get('message', 'ok')}"] += 1
        asked = f"{path} {'(gRPC)' if over_grpc else '(gateway)'} at revision {self.revisions.now} "
        if "code" not in theirs and "code" not in ours:
            self._learn(asked, request, theirs, ours)
        expected = without_ids(theirs)
        found = self._translated(ours, theirs)
        if expected != found:
            self._reconcile(path, request, expected.get("result", expected), found.get("result", found))
        if expected != found:
            raise DifferenceError(asked + shown(request), shown(expected), shown(found))
        return theirs

    def post(self, body: str) -> None:
        """Sends text to the gateway, as a request for a range."""
        theirs = self.theirs.gateway("kv/range", body)
        ours = self.ours.gateway("kv/range", body)
        self.outcomes[f"hand-written JSON: code {theirs.get('code', 0)}"] += 1
        expected = without_ids(theirs)
        found = self._translated(ours, theirs)
        if "code" in expected and "code" in found and not expected["message"].startswith("etcdserver"):
            self._adopt("unspecified: the words of the JSON parser", expected, found, "message", "error")
        if expected != found:
            raise DifferenceError(f"kv/range {body}", shown(expected), shown(found))

    def check_future(self) -> None:
        """Checks a read at meshstore's next revision, which translated requests never come near."""
        following = revision_of(self.ours.grpc("kv/range", {"key": "YQ=="})) + 1
        request = {"key": "YQ==", "revision": following}
        ours = self.ours.grpc("kv/range", request)
        if "future revision" not in ours.get("message", "") and revision_of(ours) < following:
            raise DifferenceError(f"kv/range of our next revision {shown(request)}", "a future revision", shown(ours))

    def _translated(self, ours: Message, theirs: Message) -> Message:
        found = without_ids(self.revisions.to_theirs(ours))
        if "code" in theirs and "error" not in theirs and found.pop("error", None):
            self.allow("etcd's build: Debian's gateway does not repeat the message as `error`")
        return found

    def _learn(self, asked: str, request: Message, theirs: Message, ours: Message) -> None:
        if not self.revisions.learn(revision_of(theirs), revision_of(ours)):
            raise DifferenceError(f"{asked}{shown(request)}; the revisions do not fit", shown(theirs), shown(ours))

    def _adopt(self, reason: str, theirs: Message, ours: Message, *fields: str) -> None:
        """Copies these fields from etcd's response into ours, and counts any difference as allowed."""
        different = [name for name in fields if name in theirs and name in ours and theirs[name] != ours[name]]
        if different:
            self.allow(reason)
            ours.update((name, theirs[name]) for name in different)

    def _reconcile(self, path: str, request: Message, theirs: Message, ours: Message) -> None:
        """Removes the allowed differences from our response."""
        if path == "kv/range":
            self._range(request, theirs, ours)
        elif path == "kv/txn" and ours in (DUPLICATE, DUPLICATE_AT_GATEWAY) and "code" not in theirs:
            if request.get("compare") == [NEVER] and puts_and_deletes_a_key(request["success"]):
                self.allow("deliberate: we refuse every transaction that could put and delete a key")
                ours.clear()
                ours.update(theirs)
        elif path == "kv/txn":
            self._txn(request, theirs, ours, revision_of(theirs))
        elif path == "lease/timetolive":
            self._unordered("keys", "unspecified: the order of a lease's keys", theirs, ours)
            granted = int(theirs.get("grantedTTL", 0))
            # A lease lasts at least a day, and a comparison less than half a day.
            if all(granted - 43_200 < int(answer.get("TTL", 0)) <= granted > 0 for answer in (theirs, ours)):
                self._adopt("unspecified: the seconds that a lease has left", theirs, ours, "TTL")
        elif path == "lease/leases":
            self._unordered("leases", "unspecified: the order of leases", theirs, ours)

    def _unordered(self, field: str, reason: str, theirs: Message, ours: Message) -> None:
        if sorted(theirs.get(field, []), key=str) == sorted(ours.get(field, []), key=str):
            self._adopt(reason, theirs, ours, field)

    def _range(self, request: Message, theirs: Message, ours: Message) -> None:
        field = TIED.get(request.get("sort_target", ""))
        if field and _ties(theirs, field) == _ties(ours, field):
            # A key that both sides return must be identical in both responses.
            chosen = {found["key"]: found for found in theirs.get("kvs", [])}
            if all(chosen.get(found["key"], found) == found for found in ours.get("kvs", [])):
                self._adopt("unspecified: the order of ties in a sort", theirs, ours, "kvs")

    def _txn(self, request: Message, theirs: Message, ours: Message, final: int) -> None:
        branch = request.get("success" if theirs.get("succeeded") else "failure", [])
        for asked, one, other in zip(branch, theirs.get("responses", []), ours.get("responses", []), strict=False):
            for kind in one.keys() & other.keys():
                if (revision_of(one[kind]), revision_of(other[kind])) == (final - 1, final):
                    reason = "deliberate: the inner answers of a transaction have its final revision"
                    self._adopt(reason, one[kind]["header"], other[kind]["header"], "revision")
                if kind == "response_range":
                    self._range(asked["request_range"], one[kind], other[kind])
                elif kind == "response_txn":
                    self._txn(asked["request_txn"], one[kind], other[kind], final)
