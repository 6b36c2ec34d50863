"""Keeps the same watches on one stream of each side, and compares their events.

etcd 3.5.1 reports progress before a watch has caught up. So an extra watch on all of its keys determines how many
events to wait for. meshstore gets a progress request, and must deliver all events before it responds.
"""

import base64
import itertools
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import closing

from comparison import DifferenceError, Message
from comparison.client import Client
from comparison.generate import EVERYTHING, Generator, covers, text
from comparison.pair import Pair, revision_of, shown, without_ids

MOST_WATCHES = 8
NO_WATCH = -1


def _revision(event: Message) -> int:
    return int(event["kv"]["mod_revision"])


def _revision_and_key(event: Message) -> tuple[int, bytes]:
    return _revision(event), base64.b64decode(event["kv"]["key"])


def _id(message: Message) -> int:
    return int(message.get("watch_id", 0))


def _wants(watch: Message, event: Message) -> bool:
    span = watch | {"key": watch["key"] or text(b"\0")}
    is_filtered = f"NO{event.get('type', 'PUT')}" in watch.get("filters", [])
    return _revision(event) >= watch["start_revision"] and not is_filtered and covers(span, event["kv"]["key"])


class _Side:
    """One stream, with the events that were not compared yet."""

    def __init__(self, client: Client) -> None:
        self.stream = client.stream()
        self.events: defaultdict[int, list[Message]] = defaultdict(list)
        self._told: dict[int, int] = {}

    def answer(self) -> Message:
        """The next message that is neither events nor the periodic progress of one watch."""
        while (message := self._take()) is None:
            pass
        return without_ids(message)

    def wait(self, is_done: Callable[[], bool]) -> None:
        while not is_done():
            if (message := self._take()) is not None:
                raise DifferenceError("waiting for the events of etcd", shown(message), "")

    def _take(self) -> Message | None:
        message = self.stream.receive()
        watch = _id(message)
        events = message.get("events", [])
        if message.keys() & {"created", "canceled", "code"} or watch == NO_WATCH:
            self._told.pop(watch, None)
            return message
        if events and _revision(events[0]) <= self._told.get(watch, 0):
            raise DifferenceError("a watch is told of a revision that was complete already", "", shown(message))
        self.events[watch] += events
        if not message.get("fragment"):
            self._told[watch] = _revision(events[-1]) if events else revision_of(message)
        return None


class Watches:
    """The same set of watches on both sides."""

    def __init__(self, pair: Pair, generator: Generator) -> None:
        self._pair = pair
        self._generator = generator
        self._all = pair.theirs.stream()
        self._all.send({"create_request": EVERYTHING | {"start_revision": 2}})
        # etcd's events since the last compaction, and the revision up to which they are known.
        self._log: list[Message] = []
        self._logged = 1
        # Whether an etcd watch may still be catching up.
        self._may_lag = False
        self._theirs = _Side(pair.theirs)
        self._ours = _Side(pair.ours)
        # The request of each watch, with the first revision that was not compared yet.
        self._live: dict[int, Message] = {}

    def close(self) -> None:
        for stream in (self._all, self._theirs.stream, self._ours.stream):
            stream.close()

    def step(self) -> None:
        """Makes one request."""
        choose = self._generator.random.choices
        steps: list[Callable[[], None]] = [self._create, self._cancel, self.settle, self._at_gateway, self.reopen]
        choose(steps, [50 if len(self._live) < MOST_WATCHES else 0, 25, 12, 8, 3])[0]()

    def settle(self) -> None:
        """Compares all events so far, and the responses to a progress request."""
        self._read_log()
        for watch, request in self._live.items():
            self._wait_for(watch, request)
        self._compare_progress()
        for watch in self._theirs.events.keys() | self._ours.events.keys():
            self._same_events(self._live.get(watch, {}), self._theirs.events[watch], self._ours.events[watch])
        self._theirs.events.clear()
        self._ours.events.clear()
        self._live = {watch: asked | {"start_revision": self._logged + 1} for watch, asked in self._live.items()}

    def _compare_progress(self) -> None:
        """Compares progress responses.

        etcd 3.5.30 may ignore a progress request, so it gets a watch of an empty range instead, whose refusal has the
        same header and id.
        """
        request: Message = {"progress_request": {}}
        self._ours.stream.send(request)
        self._theirs.stream.send({"create_request": {"key": text(b"b"), "range_end": text(b"a")}})
        refusal = self._theirs.answer()
        self._same_answer(request, {name: refusal.get(name) for name in ("header", "watch_id")}, self._ours.answer())

    def prepare_compaction(self) -> None:
        """Waits for all watches to catch up, so that timing does not decide which of them are compacted.

        etcd syncs all lagging watches together, ten times per second, and a watch without events gives no sign of being synced.
        So we open one more watch, and wait for its event.
        """
        self.settle()
        now = self._pair.revisions.now
        if self._may_lag and now > max(self._generator.compacted, 1):
            with closing(self._pair.theirs.stream()) as stream:
                stream.send({"create_request": EVERYTHING | {"start_revision": now}})
                if "events" not in (stream.receive() | stream.receive()):
                    raise DifferenceError("a watch of etcd's last revision", "no events", "")
            self._may_lag = False
            self.settle()

    def reopen(self, meanwhile: Callable[[], None] = lambda: None) -> None:
        """Ends both streams, and opens new ones."""
        self.settle()
        self._theirs.stream.close()
        self._ours.stream.close()
        meanwhile()
        self._theirs = _Side(self._pair.theirs)
        self._ours = _Side(self._pair.ours)
        self._live = {}

    def _read_log(self) -> None:
        while self._logged < self._pair.revisions.now:
            message = self._all.receive()
            if "code" in message or "canceled" in message:
                raise DifferenceError("the watch on all keys of etcd", shown(message), "")
            self._log += message.get("events", [])
            self._logged = _revision(self._log[-1]) if self._log else 1
        self._log = [event for event in self._log if _revision(event) >= self._generator.compacted]

    def _is_lost(self, event: Message) -> bool:
        """etcd 3.5.1 may drop the deletions of the exact revision at which it was compacted."""
        return event.get("type") == "DELETE" and _revision(event) == self._generator.compacted

    def _due(self, request: Message) -> int:
        return sum(_wants(request, event) and not self._is_lost(event) for event in self._log)

    def _wait_for(self, watch: int, request: Message) -> None:
        due = self._due(request)
        events = self._theirs.events[watch]
        self._theirs.wait(lambda: sum(not self._is_lost(event) for event in events) >= due)

    def _exchange(self, request: Message) -> Message:
        self._send(request)
        return self._same_answer(request, self._theirs.answer(), self._ours.answer())

    def _send(self, request: Message) -> None:
        self._pair.outcomes[f"watch: {next(iter(request))}"] += 1
        self._theirs.stream.send(request)
        self._ours.stream.send(self._pair.revisions.to_ours(request))

    def _same_answer(self, request: Message, theirs: Message, ours: Message) -> Message:
        if theirs != (ours := self._pair.revisions.to_theirs(ours)):
            raise DifferenceError(f"watch at revision {self._pair.revisions.now} {shown(request)}", theirs, ours)
        if "cancel_reason" in theirs or "compact_revision" in theirs:
            self._pair.outcomes[f"watch ended: {theirs.get('cancel_reason', 'compacted')}"] += 1
        return theirs

    def _same_events(self, request: Message, theirs: list[Message], ours: list[Message]) -> None:
        ours = self._pair.revisions.to_theirs(ours)
        self._pair.outcomes["watch events"] += len(theirs)
        if theirs != ours and theirs != (by_key := sorted(theirs, key=_revision_and_key)):
            self._pair.allow("deliberate: the events of one revision are in the order of their keys")
            theirs = by_key
        if theirs == ours:
            return
        if self._after_compaction(theirs) != self._after_compaction(ours):
            one, other = next(both for both in itertools.zip_longest(theirs, ours) if both[0] != both[1])
            raise DifferenceError(f"the first event that differs for {shown(request)}", shown(one), shown(other))
        self._pair.allow("etcd's fault: at the compacted revision it loses deletions and prev_kv")

    def _after_compaction(self, events: list[Message]) -> list[Message]:
        edge = str(self._generator.compacted)
        kept = [event for event in events if event["kv"]["mod_revision"] != edge or "type" not in event]
        return [{"kv": event["kv"]} if event["kv"]["mod_revision"] == edge else event for event in kept]

    def _is_compacted(self, request: Message) -> bool:
        return 0 < int(request.get("start_revision", 0)) < self._generator.compacted

    def _started(self, request: Message) -> Message:
        return request | {"start_revision": request.get("start_revision") or self._pair.revisions.now + 1}

    def _create(self) -> None:
        request = self._generator.watch()
        created = self._exchange({"create_request": request})
        if "canceled" in created:
            return
        if self._is_compacted(request):
            self._same_answer(request, self._theirs.answer(), self._ours.answer())
            self._cancel_one(_id(created))
        else:
            self._live[_id(created)] = self._started(request)
            self._may_lag |= "start_revision" in request

    def _cancel(self) -> None:
        self.settle()
        if self._live and self._generator.chance(0.9):
            watch = self._generator.random.choice(list(self._live))
            del self._live[watch]
            self._cancel_one(watch)
        else:
            # Neither side responds to cancelling an unknown watch; if one did, the next responses would differ.
            self._send({"cancel_request": {"watch_id": 999_999}})

    def _cancel_one(self, watch: int) -> None:
        """Cancels a watch. The progress request that follows reveals immediately if meshstore does not respond."""
        request = {"cancel_request": {"watch_id": watch}}
        self._send(request)
        self._ours.stream.send({"progress_request": {}})
        self._same_answer(request, self._theirs.answer(), self._ours.answer())
        self._ours.answer()

    def _at_gateway(self) -> None:
        """Compares one watch of past revisions through the JSON gateway."""
        self._read_log()
        watch = self._generator.watch() | {"progress_notify": False}
        request = {"create_request": watch}
        self._pair.outcomes["watch: at the gateway"] += 1
        translated = self._pair.revisions.to_ours(request)
        theirs = self._pair.theirs.gateway_watch(request)
        ours = self._pair.ours.gateway_watch(translated)
        with closing(theirs), closing(ours):
            created = self._same_answer(request, without_ids(next(theirs)), without_ids(next(ours)))["result"]
            if "canceled" in created:
                return
            if self._is_compacted(watch):
                self._same_answer(request, without_ids(next(theirs)), without_ids(next(ours)))
                return
            due = [event for event in self._log if _wants(self._started(watch), event) and not self._is_lost(event)]
            last = _revision(due[-1]) if due else 0
            our_last = self._pair.revisions.to_ours({"revision": last})["revision"]
            self._same_events(watch, _events_until(theirs, last), _events_until(ours, our_last))


def _events_until(lines: Iterator[Message], revision: int) -> list[Message]:
    events: list[Message] = []
    is_partial = False
    while is_partial or (_revision(events[-1]) if events else 0) < revision:
        if (message := next(lines).get("result")) is None:
            break
        events += message.get("events", [])
        is_partial = message.get("fragment", False)
    return events
