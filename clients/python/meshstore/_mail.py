"""Outgoing mail: messages with their envelopes, publications and relays, and the results of sending them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import TYPE_CHECKING, Any, Union

from ._arguments import Seconds, data, milliseconds, non_empty, positive_milliseconds, text
from ._link import Fields
from ._results import datetime_from_ms
from .errors import invalid, wrong_type

if TYPE_CHECKING:
    from ._mailbox import Delivery

# The end of the year 9999, after which there is no datetime.
_LAST_MS = 253_402_300_799_999


@dataclass(frozen=True)
class Envelope:
    """The metadata of a message. It is preserved when the message is forwarded."""

    headers: Mapping[str, str] = field(default_factory=dict, hash=False)
    """Up to 64 headers, with 8 KiB in total. The store adds `traceparent` if the sender is in a span."""
    origin: str = ""
    """The sender of the content. The store sets it when the message has a destination or is forwarded."""
    destination: str = ""
    """The final receiver. Running engines route by it."""
    hop_limit: int = 0
    """The maximum number of hops, after which the message arrives as a dead letter.

    0 selects the default: 64 if there is a destination, and otherwise no limit.
    """
    hops: int = 0
    """How many times the message was forwarded."""
    expires_at: datetime | None = None
    """When the message is deleted instead of delivered. A sender's `ttl` sets it by the cluster's clock."""
    reply_to: str = ""
    """The mailbox to which replies should go."""
    correlation_id: str = ""
    """Relates a reply to its request."""
    ordering_key: str = ""
    """Messages with the same key are delivered one at a time, in the order of their arrival."""
    subject: str = ""
    """The subject of a publication."""


@dataclass(frozen=True)
class Service:
    """A service in the sending engine's mesh, as `NAME` or `TAG.NAME`. Its nearest free instance gets the message."""

    name: str


@dataclass(frozen=True)
class Reply:
    """The reply to a request."""

    sender: str
    content: bytes
    headers: Mapping[str, str] = field(hash=False)


@dataclass(frozen=True)
class Outgoing:
    """A message to be sent."""

    receiver: str | Service
    content: bytes | str
    """Up to 1 MiB. A str is sent in UTF-8."""
    dedup_key: str = ""
    """If this sender has used the key for this receiver within the mailbox's `dedup_window`, the message is dropped."""
    id: str = ""
    """The message id. An existing message with this id is replaced. If it is empty, the store generates one."""
    envelope: Envelope | None = None
    delay: Seconds = 0
    """The message is not delivered for this long."""
    ttl: Seconds | None = None
    """The message expires this long after it is sent, wherever it is by then."""


@dataclass(frozen=True)
class Routed(Outgoing):
    """A message that the engines of a mesh forward hop by hop to `receiver`."""


@dataclass(frozen=True)
class Publication:
    """A message for each mailbox that subscribes to a subject. The other fields are those of `Outgoing`."""

    subject: str
    """Up to 16 tokens separated by dots."""
    content: bytes | str
    dedup_key: str = ""
    envelope: Envelope | None = None
    delay: Seconds = 0
    ttl: Seconds | None = None


@dataclass(frozen=True)
class Relay:
    """A received message that is passed on with its id, envelope and content. The same commit must acknowledge the original."""

    delivery: Delivery[Any]
    receiver: str
    headers: Mapping[str, str] | None = None
    """Headers to add. They replace existing headers with the same names."""
    delay: Seconds = 0


Mail = Union[Outgoing, Publication, Relay]


@dataclass(frozen=True)
class Sent:
    """The result of sending a message. Through an outbox it has only the id, and that of a publication is empty."""

    id: str
    """The message id. For a duplicate, the id of the original message."""
    duplicate: bool
    revision: int
    subscribers: int = 0
    """The number of subscribers that got a publication."""
    missed: int = 0
    """The number of subscribers that missed the publication because their mailboxes were full."""


def mail_fields(sender: str, mail: Mail) -> Fields:
    """Builds the protobuf message `Mail`, omitting unset fields."""
    if isinstance(mail, Relay):
        fields: Fields = {
            "message": {"from": sender, "to": text("receiver", mail.receiver)},
            "forwards": mail.delivery.message.id,
            "envelope": {} if mail.headers is None else {"headers": _header_fields(mail.headers)},
        }
    else:
        fields = {
            "message": {"from": sender, "content": data("content", mail.content)},
            "dedup_key": text("dedup_key", mail.dedup_key),
            "envelope": {} if mail.envelope is None else envelope_fields(mail.envelope),
            "ttl_ms": positive_milliseconds("ttl", mail.ttl),
        }
        if isinstance(mail, Outgoing):
            receiver = receiver_fields(mail.receiver)
            fields["message"].update(id=mail.id, to=receiver.get("to"))
            fields["service"] = receiver.get("service")
            if isinstance(mail, Routed):
                if not mail.receiver:
                    raise invalid("destination", "must be the name of a node")
                fields["message"]["to"] = sender
                fields["envelope"]["destination"] = receiver.get("to")
        else:
            fields["envelope"]["subject"] = non_empty("subject", mail.subject)
    fields["delay_ms"] = milliseconds("delay", mail.delay)
    return {name: value for name, value in fields.items() if value}


def receiver_fields(receiver: str | Service) -> Fields:
    """Either the field `to` or the field `service`."""
    if isinstance(receiver, Service):
        return {"service": non_empty("service", receiver.name)}
    return {"to": text("receiver", receiver)}


def sent_of(receipts: list[Fields], revision: int) -> list[Sent]:
    return [Sent(revision=revision, **receipt) for receipt in receipts]


def envelope_of(fields: Fields | None) -> Envelope:
    if fields is None:
        return Envelope()
    expires_at_ms = fields.pop("expires_at_ms")
    return Envelope(expires_at=datetime_from_ms(min(expires_at_ms, _LAST_MS)) if expires_at_ms else None, **fields)


def envelope_fields(envelope: Envelope) -> Fields:
    if not isinstance(envelope, Envelope):
        raise wrong_type("envelope", "an Envelope", envelope)
    fields = {**vars(envelope), "headers": _header_fields(envelope.headers)}
    expires_at = fields.pop("expires_at")
    if expires_at is not None:
        if not isinstance(expires_at, datetime):
            raise wrong_type("expires_at", "a datetime", expires_at)
        if expires_at.utcoffset() is None:
            raise invalid("expires_at", "must have a time zone")
        # 0 would mean never.
        fields["expires_at_ms"] = max(round(expires_at.timestamp() * 1000), 1)
    return fields


def _header_fields(headers: Mapping[str, str]) -> dict[str, str]:
    if not isinstance(headers, Mapping):
        raise wrong_type("headers", "a dict of str by name", headers)
    return {text("headers", name): text(f"headers.{name}", value) for name, value in headers.items()}
