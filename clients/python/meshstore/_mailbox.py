"""Mailboxes: the messages to one receiver, as a work queue."""

from __future__ import annotations

import copy
import re
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import TYPE_CHECKING, Callable, Literal

from . import _mesh
from ._arguments import (
    Seconds,
    as_list,
    data,
    flag,
    milliseconds,
    non_empty,
    non_negative,
    positive_milliseconds,
    text,
    timeout_ms,
)
from ._consumer import Consumer
from ._link import Fields, Handle, Link
from ._locks import Lease, lease_id
from ._mail import (
    Envelope,
    Mail,
    Outgoing,
    Publication,
    Relay,
    Sent,
    envelope_of,
    mail_fields,
    sent_of,
)
from ._mesh import SMALL_MESSAGE_BYTES, Message, message_of
from ._modes import M, Stream, operation
from ._results import Pages, datetime_from_ms
from ._run import MailboxRunner, RunOptions, StopReason
from ._sender import Sender
from ._transactions import Attempt
from .errors import Closed, ConditionFailed, invalid, wrong_type

if TYPE_CHECKING:
    from typing_extensions import Unpack

    from ._client import TransactionRequest
    from ._delivery_transaction import DeliveryTransaction

# The maximum wait of one long poll. A node responds sooner if the attempt's deadline is shorter.
POLL_MS = 5_000
_REPLY_ADDRESS = re.compile("_reply/[0-9a-f]{32}")

RecordKind = Literal["state", "node_states", "routes", "config"]

# Maps each kind of record to its table, its field in `RecordId`, and its field in `Change`.
_RECORDS = {
    "state": (_mesh.STATE, "state", "put_state"),
    "node_states": (_mesh.NODE_STATES, "node_state", "save_node_state"),
    "routes": (_mesh.ROUTES, "route", "save_route"),
    "config": (_mesh.CONFIG, "config", "save_config"),
}


@dataclass(frozen=True)
class Committed:
    """The outcome of `commit`."""

    revision: int
    sent: list[Sent]


@dataclass(frozen=True)
class DeadLetter:
    """A message that is no longer delivered."""

    message: Message
    delivery_count: int
    reason: str
    arrived_at: datetime

    @property
    def envelope(self) -> Envelope:
        """Short for `message.envelope`."""
        return self.message.envelope


@dataclass(frozen=True)
class Subscription:
    """A subscription of a mailbox to a subject pattern."""

    mailbox: str
    subject: str
    lease: int | None
    """The id of the lease that the subscription is attached to; None if it is durable."""
    max_pending: int | None
    """The mailbox misses publications while it has this many messages. None means 100,000."""
    declared: bool = False
    """Whether an engine's runner has made it."""


@dataclass(frozen=True)
class MailboxSettings:
    """The settings of a mailbox. `configure` changes those that are not None. In a result, None is no limit, or the default."""

    max_messages: int | None = None
    """The number of messages at which the mailbox is full, dead letters included."""
    when_full: Literal["drop_oldest", "refuse"] | None = None
    """What a full mailbox does with another message; by default it refuses the sender."""
    max_age: Seconds | None = None
    """Messages are deleted this long after their arrival."""
    max_deliveries: int | None = None
    """The number of unacknowledged deliveries after which a message becomes a dead letter."""
    claim_time: Seconds | None = None
    """How long a claim lasts unless the consumer says otherwise; 30 seconds by default."""
    dedup_window: Seconds | None = None
    """How long a `dedup_key` is remembered; 2 minutes by default."""


@dataclass(frozen=True)
class DiscardedMail:
    """Counters of the messages that no consumer will get."""

    dropped: int = 0
    """Deleted because the mailbox had more than its `max_messages`."""
    expired: int = 0
    """Deleted because of their own expiry, or the mailbox's `max_age`."""
    missed: int = 0
    """Publications that were not stored because the mailbox was full, or its node was removed."""


@dataclass(frozen=True)
class MailboxStatus:
    """The messages of a mailbox, counted by their state."""

    mailbox: str
    depth: int
    """The number of messages, excluding dead letters: the sum of `ready`, `claimed` and `delayed`."""
    ready: int
    claimed: int
    delayed: int
    dead_letters: int
    oldest_age: float
    """Seconds since the oldest ready or claimed message arrived; 0 if there is none."""
    blocked: int = 0
    """How many of the `delayed` messages are waiting for an earlier message with the same ordering key."""
    discarded: DiscardedMail = field(default_factory=DiscardedMail)


class Writes:
    """Record changes that commit with an acknowledgement. Each method returns this object, so calls can be chained.

    `kind` is the name of the client attribute that reads the record, such as `state`. Values have the same types as there.
    """

    def __init__(self) -> None:
        self._preconditions: list[Fields] = []
        self._changes: list[Fields] = []

    def put(self, kind: RecordKind, key: str, value: object, *, lease: Lease[M] | int | None = None) -> Writes:
        """Writes a value. With `lease` it is deleted when the lease ends."""
        table, _, change = _record_kind(kind)
        record = {"key": text("key", key), "value" if kind == "state" else "json": table.write("value", value)}
        self._changes.append({change: record, "lease": lease_id(lease)})
        return self

    def delete(self, kind: RecordKind, key: str) -> Writes:
        """Deletes a value, if there is one."""
        self._changes.append({"delete": _record_id(kind, key)})
        return self

    def require(self, kind: RecordKind, key: str, *, revision: int) -> Writes:
        """Commits only if the value was last written at this `Entry.revision`; with 0, only if there is none."""
        revision = non_negative("revision", revision)
        self._preconditions.append({"record": _record_id(kind, key), "mod_revision": revision})
        return self


class Mailboxes(Handle[M]):
    """All mailboxes."""

    def list(self, prefix: str = "") -> Pages[M, MailboxStatus]:
        """The mailboxes that have messages or have discarded some, and whose names begin with `prefix`, ordered by name."""
        request = {"prefix": text("prefix", prefix), "with_discards": True}
        return Pages(self._link, "Mailbox/List", request, items="mailboxes", read=_status)

    def subscriptions(self) -> Pages[M, Subscription]:
        """The subscriptions of all mailboxes, ordered by mailbox and subject."""
        return Pages(self._link, "Mailbox/ListSubscriptions", {}, items="subscriptions", read=_subscription)

    @operation
    async def configure(self, settings: MailboxSettings) -> int:
        """Like `Mailbox.configure`, for the common settings that all mailboxes inherit."""
        return await self._link.write("Mailbox/Configure", _settings_change(settings))

    @operation
    async def settings(self) -> MailboxSettings:
        """The common settings, which all mailboxes inherit."""
        return _settings((await self._link.call("Mailbox/Show", {}))["settings"])


class Mailbox(Sender[M], Stream[M, "Delivery[M]"]):
    """The messages to one receiver. Iterating over it claims them one at a time, until the client is closed.

    A call that names a lost claim raises `NotFound` of the kind `claim`, and changes nothing.
    """

    def __init__(
        self, link: Link[M], name: str, *, claim_time: Seconds | None, lease: Lease[M] | int | None, mesh: str = ""
    ) -> None:
        """With `mesh`, receiver names are resolved within that mesh."""
        super().__init__(link)
        # In a request an empty name would stand for all mailboxes.
        self.name = non_empty("name", name)
        self._claim_ms = positive_milliseconds("claim_time", claim_time)
        self._lease = lease_id(lease)
        self._mesh = mesh

    @operation
    async def run(self, handler: Callable[[Delivery[M]], object], **options: Unpack[RunOptions]) -> StopReason:
        """Short for `runner(**options).run(handler)`. It runs until Ctrl-C, cancellation, or the client is closed."""
        return await MailboxRunner[M].run.coroutine(self.runner(**options), handler)

    def runner(self, **options: Unpack[RunOptions]) -> MailboxRunner[M]:
        """A runner, which hands the messages of this mailbox to a handler until it is stopped."""
        return MailboxRunner(self._link, self, options)

    @operation
    async def send_many(self, messages: Iterable[Outgoing | Publication]) -> list[Sent]:
        """Sends or publishes up to 1,000 messages from this mailbox's owner, all or none, in this order."""
        return (await self._commit_request({}, self._mail("messages", messages))).sent

    @operation
    async def subscribe(
        self, subject: str, *, lease: Lease[M] | int | None = None, max_pending: int | None = None
    ) -> int:
        """Subscribes to a subject, in which `*` matches any one token, and a final `>` one or more. Returns the revision.

        Without `lease` it is durable. The mailbox misses publications while it has `max_pending` messages, by default 100,000.
        """
        # In a request 0 would stand for the default.
        if max_pending == 0:
            raise invalid("max_pending", "must be at least 1")
        subscription = {
            "mailbox": self.name,
            "subject": text("subject", subject),
            "lease": lease_id(lease),
            "max_pending": max_pending,
        }
        return await self._link.write("Mailbox/Subscribe", {"subscription": subscription})

    @operation
    async def unsubscribe(self, subject: str) -> int:
        """Ends a subscription, and returns the revision. Raises `NotFound` if there is none with exactly this subject."""
        request = {"mailbox": self.name, "subject": text("subject", subject)}
        return await self._link.write("Mailbox/Unsubscribe", request)

    def subscriptions(self) -> Pages[M, Subscription]:
        """The subscriptions, ordered by subject."""
        request = {"mailbox": self.name}
        return Pages(self._link, "Mailbox/ListSubscriptions", request, items="subscriptions", read=_subscription)

    def consumer(self, *, prefetch: int = 64) -> Consumer[M]:
        """A consumer for use in `with`. It claims up to `prefetch` messages (1 to 1,000) at a time, and hands them out singly."""
        request = self._receive_request(non_negative("prefetch", prefetch))
        return Consumer(self._link, self, self._link.connection.consumer(request))

    @operation
    async def next(self, timeout: Seconds | None = None) -> Delivery[M] | None:
        """Claims the next message; None if none comes within `timeout`.

        If this call or `receive` is interrupted or cancelled, any messages that it claimed are released in the background.
        Closing the client waits for the release.
        """
        deliveries = await Mailbox.receive.coroutine(self, 1, timeout=timeout)
        return deliveries[0] if deliveries else None

    @operation
    async def receive(self, max_messages: int, *, timeout: Seconds | None = None) -> list[Delivery[M]]:
        """Claims up to `max_messages` (1 to 1,000). Returns as soon as there is one, or with none after `timeout`."""
        if not max_messages:
            raise invalid("max_messages", "must be at least 1")
        wait_ms = timeout_ms(timeout)
        deadline = time.monotonic() + wait_ms / 1000
        while True:
            deliveries = await self._poll(max_messages, wait_ms)
            wait_ms = round((deadline - time.monotonic()) * 1000)
            if deliveries or wait_ms <= 0:
                return deliveries

    @operation
    async def ack(self, deliveries: Iterable[Delivery[M]]) -> int:
        """Deletes up to 1,000 claimed messages, all or none, and returns the revision."""
        return (await self._commit(deliveries, (), None)).revision

    @operation
    async def commit(
        self, deliveries: Iterable[Delivery[M]], *, send: Iterable[Mail] = (), writes: Writes | None = None
    ) -> Committed:
        """Deletes claimed messages, sends, relays or publishes others, and changes records, in one transaction.

        Raises `ConditionFailed` if a precondition of `writes` does not hold; the messages then stay claimed.
        """
        return await self._commit(deliveries, send, writes)

    @operation
    async def nack(self, deliveries: Iterable[Delivery[M]], *, delay: Seconds = 0, reason: str = "") -> int:
        """Requeues messages for redelivery after `delay`. `reason` is recorded as their last error."""
        request = {**self._claims(deliveries), "delay_ms": milliseconds("delay", delay), "reason": reason}
        return await self._link.write("Mailbox/Nack", request)

    @operation
    async def reject(self, deliveries: Iterable[Delivery[M]], reason: str) -> int:
        """Turns claimed messages into dead letters."""
        request = {**self._claims(deliveries), "dead_letter": True, "reason": text("reason", reason)}
        return await self._link.write("Mailbox/Nack", request)

    @operation
    async def extend(self, deliveries: Iterable[Delivery[M]], claim_time: Seconds | None = None) -> int:
        """Extends claims to `claim_time` from now. The default is the duration of a new claim."""
        claim_ms = positive_milliseconds("claim_time", claim_time) or self._claim_ms
        return await self._link.write("Mailbox/Extend", {**self._claims(deliveries), "claim_ms": claim_ms})

    def dead_letters(self) -> Pages[M, DeadLetter]:
        """The dead letters, in the order of their arrival."""
        request = {"mailbox": self.name}
        return Pages(self._link, "Mailbox/ListDeadLetters", request, items="dead_letters", read=_dead_letter)

    @operation
    async def redrive(self, ids: Iterable[str], *, to: str | None = None) -> int:
        """Puts up to 1,000 dead letters back into the queue, or into the mailbox `to`, all or none, and returns their number."""
        ids = as_list("ids", ids)
        return await self._redrive(ids, to) if ids else 0

    @operation
    async def redrive_all(self, *, to: str | None = None) -> int:
        """Like `redrive`, for all dead letters, in as many transactions as that takes."""
        # Consumers may reject them again at once, so stop at the initial count instead of looping until none is left.
        shown = await self._link.call("Mailbox/Show", {"mailbox": self.name, "read": {"linearizable": True}})
        total = 0
        while total < shown["status"]["dead_letters"] and (count := await self._redrive([], to)):
            total += count
        return total

    @operation
    async def purge(self, *, dead_letters_only: bool = False) -> int:
        """Deletes all messages, claimed ones included, in as many transactions as that takes, and returns their number.

        Messages that arrive during the purge are kept.
        """
        request: Fields = {"mailbox": self.name, "dead_letters_only": flag("dead_letters_only", dead_letters_only)}
        total = 0
        while (response := await self._link.call("Mailbox/Purge", request))["count"]:
            total += response["count"]
            request["until_revision"] = response["until_revision"]
        return total

    @operation
    async def configure(self, settings: MailboxSettings) -> int:
        """Changes the settings that are not None, and returns the revision. `MailboxSettings()` resets all to the common ones."""
        request = {"mailbox": self.name, **_settings_change(settings)}
        return await self._link.write("Mailbox/Configure", request)

    @operation
    async def settings(self) -> MailboxSettings:
        """The settings that apply: each is the mailbox's own, or else the common one."""
        return _settings((await self._link.call("Mailbox/Show", {"mailbox": self.name}))["settings"])

    @operation
    async def status(self) -> MailboxStatus:
        """How many messages the mailbox has, and how old they are."""
        return _status((await self._link.call("Mailbox/Show", {"mailbox": self.name}))["status"])

    def __repr__(self) -> str:
        return f"<Mailbox {self.name!r}>"

    async def _next(self) -> Delivery[M] | None:
        try:
            return await Mailbox.next.coroutine(self)
        except Closed:
            if self._link.closed:
                return None
            raise

    async def _poll(self, max_messages: int, wait_ms: int) -> list[Delivery[M]]:
        """Makes one call, which may return empty before `wait_ms` is over."""
        request = {**self._receive_request(max_messages), "wait_ms": min(wait_ms, POLL_MS)}
        receiving = self._link.connection.receive(request, **self._link.trace_headers())
        return [self._delivery(fields) for fields in (await self._mode.wait(receiving)).take()]

    def _receive_request(self, max_messages: int) -> Fields:
        return {"mailbox": self.name, "max_messages": max_messages, "claim_ms": self._claim_ms, "lease": self._lease}

    def _delivery(self, fields: Fields) -> Delivery[M]:
        return Delivery(self._link, self, fields)

    def _within_trace(self, headers: Mapping[str, str]) -> Mailbox[M]:
        """Returns a handle on this mailbox whose calls belong to the trace in a message's headers."""
        if "traceparent" not in headers:
            return self
        trace = {"traceparent": headers["traceparent"], "tracestate": headers.get("tracestate", "")}
        traced = copy.copy(self)
        traced._link = replace(self._link, trace=trace)
        return traced

    async def _outbound(self) -> Mailbox[M]:
        return self

    async def _commit(
        self, deliveries: Iterable[Delivery[M]], send: Iterable[Mail], writes: Writes | None
    ) -> Committed:
        deliveries = as_list("deliveries", deliveries)
        request = self._claims(deliveries)
        mail = self._mail("send", send)
        if isinstance(writes, Writes):
            request.update(preconditions=writes._preconditions, changes=writes._changes)
        elif writes is not None:
            raise wrong_type("writes", "a Writes", writes)
        try:
            committed = await self._commit_request(request, mail)
        except ConditionFailed:
            for delivery in deliveries:
                delivery._note_failed_conditions(request["preconditions"])
            raise
        for delivery in deliveries:
            delivery._is_settled = True
        return committed

    async def _commit_request(self, request: Fields, mail: list[Fields]) -> Committed:
        response = await self._link.call("Mailbox/Commit", {**request, "mail": mail, "mesh": self._mesh})
        if not response["succeeded"]:
            raise ConditionFailed(
                f"a record is not at its required revision, so nothing was committed in the mailbox {self.name}; "
                "you still have the claims, so read it again"
            )
        return Committed(response["revision"], sent_of(response["receipts"], response["revision"]))

    async def _redrive(self, ids: list[str], to: str | None) -> int:
        request = {"mailbox": self.name, "ids": ids}
        if to is None:
            return int((await self._link.call("Mailbox/Redrive", request))["count"])
        return int((await self._link.call("Mailbox/RedriveTo", {**request, "to": text("to", to)}))["count"])

    def _claims(self, deliveries: Iterable[Delivery[M]]) -> Fields:
        """The fields of a request that name this mailbox and the claims of these deliveries."""
        listed = as_list("deliveries", deliveries)
        claims = [self._claim("deliveries", "a list of Delivery", delivery) for delivery in listed]
        return {"mailbox": self.name, "claims": claims}

    def _claim(self, name: str, expected: str, delivery: Delivery[M]) -> Fields:
        if not isinstance(delivery, Delivery):
            raise wrong_type(name, expected, delivery)
        return {"id": delivery.message.id, "token": delivery._token}

    def _mail(self, name: str, messages: Iterable[Mail]) -> list[Fields]:
        mail = []
        for message in as_list(name, messages):
            if not isinstance(message, (Outgoing, Publication, Relay)):
                raise wrong_type(name, "a list of Outgoing, Publication or Relay", message)
            if isinstance(message, Relay) and not isinstance(message.delivery, Delivery):
                raise wrong_type("delivery", "a Delivery", message.delivery)
            mail.append(mail_fields(self.name, message))
        return mail


class Delivery(Handle[M]):
    """A message that you have claimed. Unless you settle it, it is delivered again when the claim expires.

    Once the claim is lost, each call raises `NotFound` of the kind `claim`, and changes nothing. The calls belong to the trace in
    the message's headers, unless the program has an active span.
    """

    def __init__(self, link: Link[M], mailbox: Mailbox[M], fields: Fields) -> None:
        super().__init__(link)
        self._has_envelope = fields["envelope"] is not None
        envelope = envelope_of(fields["envelope"])
        self.message = Message(
            fields["id"], fields["sender"], fields["receiver"], fields["content"], fields["timestamp"], envelope
        )
        """The message, with its content of any size."""
        self.envelope = envelope
        """Short for `message.envelope`."""
        self._mailbox = mailbox._within_trace(self.envelope.headers)
        self._token: int = fields["token"]
        # Set once the message is acknowledged, so that a runner does not try to acknowledge it again.
        self._is_settled = False
        self._failed_conditions: list[Fields] | None = None
        self._has_conflict = False
        self.delivery_count: int = fields["delivery_count"]
        """How many times the message was delivered, including this delivery."""
        self.attempt: int = fields["attempt"]
        """Like `delivery_count`, without the deliveries that were lost in a prefetched batch. This counts towards limits."""
        self.claim_time: float = fields["claim_ms"] / 1000
        """The duration of the claim in seconds, as of when the message was received."""
        self._arrived_at_ms: int = fields["arrived_at_ms"]

    @property
    def arrived_at(self) -> datetime:
        """When the message arrived in the mailbox."""
        return datetime_from_ms(self._arrived_at_ms)

    @property
    def service(self) -> str | None:
        """The service to which the message was sent, if it was sent to one."""
        return self.envelope.headers.get("meshstore-service")

    @property
    def is_request(self) -> bool:
        """Whether the sender waits for a reply in `request`."""
        return _REPLY_ADDRESS.fullmatch(self.envelope.reply_to) is not None

    @operation
    async def content(self) -> bytes:
        """Short for `message.content`."""
        return self.message.content or b""

    @operation
    async def ack(self) -> int:
        """Deletes the message, and returns the revision."""
        return (await self._mailbox._commit([self], (), None)).revision

    @operation
    async def reply(
        self, content: bytes | str, *, headers: Mapping[str, str] | None = None, writes: Writes | None = None
    ) -> Sent:
        """Deletes the message, sends a reply and changes records, in one transaction."""
        return (await self._mailbox._commit([self], [self._reply(content, headers)], writes)).sent[0]

    @operation
    async def relay(self, receiver: str, *, headers: Mapping[str, str] | None = None, delay: Seconds = 0) -> Sent:
        """Deletes the message and passes it on in the same transaction, with its id, envelope and content of any size."""
        return (await self._mailbox._commit([self], [Relay(self, receiver, headers, delay)], None)).sent[0]

    @operation
    async def forward(self, receiver: str, content: bytes | str) -> Sent:
        """Deletes the message and sends another in the same transaction, so that the hop happens exactly once.

        The new message gets this one's envelope. Its content is limited to 1 MiB, unless it is this message's unchanged content.
        """
        content = data("content", content)
        if len(content) > SMALL_MESSAGE_BYTES and content == self.message.content:
            mail = mail_fields(self._mailbox.name, Relay(self, receiver))
        else:
            mail = mail_fields(self._mailbox.name, Outgoing(receiver, content))
            if self._has_envelope:
                mail.update(forwards=self.message.id, replaces_content=True)
        committed = await self._mailbox._commit_request(self._mailbox._claims([self]), [mail])
        self._is_settled = True
        return committed.sent[0]

    def transaction(self, *, timeout: Seconds = 30) -> TransactionRequest[M, DeliveryTransaction[M]]:
        """A transaction for use in `with`, which acknowledges the message when it commits. So its effects happen exactly once.

        On a conflict it raises `TransactionAborted`. You then still have the claim, and a runner repeats its handler.
        """
        from ._client import TransactionRequest  # noqa: PLC0415 (a store has mailboxes, and a transaction has its data)
        from ._delivery_transaction import DeliveryTransaction  # noqa: PLC0415

        link = self._mailbox._link
        return TransactionRequest(link, Attempt(link, timeout), lambda inside: DeliveryTransaction(inside, self))

    @operation
    async def commit(self, *, send: Iterable[Mail] = (), writes: Writes | None = None) -> Committed:
        """Deletes the message, sends others and changes records, in one transaction; see `Mailbox.commit`."""
        return await self._mailbox._commit([self], send, writes)

    @operation
    async def nack(self, *, delay: Seconds = 0, reason: str = "") -> int:
        """Requeues the message for redelivery after `delay`. `reason` is recorded as its last error."""
        return await Mailbox[M].nack.coroutine(self._mailbox, [self], delay=delay, reason=reason)

    @operation
    async def reject(self, reason: str) -> int:
        """Makes the message a dead letter."""
        return await Mailbox[M].reject.coroutine(self._mailbox, [self], reason)

    @operation
    async def extend(self, claim_time: Seconds | None = None) -> int:
        """Extends the claim to `claim_time` from now. The default is the duration of a new claim."""
        return await Mailbox[M].extend.coroutine(self._mailbox, [self], claim_time)

    def __repr__(self) -> str:
        return f"<Delivery {self.delivery_count} of {self.message.id!r} to {self._mailbox.name!r}>"

    def _reply(self, content: bytes | str, headers: Mapping[str, str] | None) -> Outgoing:
        if not self.envelope.reply_to:
            raise invalid("reply_to", "is not set, so the sender of this message expects no reply")
        envelope = Envelope({} if headers is None else headers, correlation_id=self.envelope.correlation_id)
        return Outgoing(self.envelope.reply_to, content, envelope=envelope)

    def _note_failed_conditions(self, conditions: list[Fields]) -> None:
        """If the same conditions fail twice, that is no race, and repeating the handler would not help."""
        self._has_conflict = conditions != self._failed_conditions
        self._failed_conditions = list(conditions)


def _record_kind(kind: RecordKind) -> tuple[_mesh.Table, str, str]:
    if text("kind", kind) not in _RECORDS:
        raise invalid("kind", f"must be one of {', '.join(_RECORDS)}")
    return _RECORDS[kind]


def _record_id(kind: RecordKind, key: str) -> Fields:
    _, record, _ = _record_kind(kind)
    return {record: text("key", key)}


def _dead_letter(fields: Fields) -> DeadLetter:
    arrived_at = datetime_from_ms(fields["version"]["updated_at_ms"])
    return DeadLetter(message_of(fields), fields["delivery_count"], fields["reason"], arrived_at)


def _status(fields: Fields) -> MailboxStatus:
    oldest_age = fields.pop("oldest_age_ms") / 1000
    discarded = DiscardedMail(**fields.pop("discarded") or {})
    return MailboxStatus(oldest_age=oldest_age, discarded=discarded, **fields)


def _subscription(fields: Fields) -> Subscription:
    lease, max_pending = fields["lease"] or None, fields["max_pending"] or None
    return Subscription(fields["mailbox"], fields["subject"], lease, max_pending, fields["declared"])


def _settings_change(settings: MailboxSettings) -> Fields:
    if not isinstance(settings, MailboxSettings):
        raise wrong_type("settings", "a MailboxSettings", settings)
    if settings.when_full not in (None, "drop_oldest", "refuse"):
        raise invalid("when_full", "must be drop_oldest or refuse")
    fields = {
        "max_messages": settings.max_messages,
        "when_full": settings.when_full and settings.when_full.upper(),
        "max_age_ms": positive_milliseconds("max_age", settings.max_age) or None,
        "max_deliveries": settings.max_deliveries,
        "claim_ms": positive_milliseconds("claim_time", settings.claim_time) or None,
        "dedup_window_ms": positive_milliseconds("dedup_window", settings.dedup_window) or None,
    }
    given = {name: value for name, value in fields.items() if value is not None}
    return {"settings": given, "update_mask": list(given)}


def _settings(fields: Fields) -> MailboxSettings:
    def seconds(name: str) -> float | None:
        return None if fields[name] is None else fields[name] / 1000

    return MailboxSettings(
        max_messages=fields["max_messages"],
        when_full=None if fields["max_messages"] is None else fields["when_full"].lower(),
        max_age=seconds("max_age_ms"),
        max_deliveries=fields["max_deliveries"],
        claim_time=seconds("claim_ms"),
        dedup_window=seconds("dedup_window_ms"),
    )
