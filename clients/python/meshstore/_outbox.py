"""What an engine's outbox tells its program."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import datetime

from ._link import Fields
from ._mail import Envelope, Service, envelope_of
from ._results import datetime_from_ms


@dataclass(frozen=True)
class OutboxStatus:
    """What waits in an outbox."""

    messages: int
    """The number of messages that the store has not confirmed."""
    bytes: int
    """Their size, which counts towards `outbox_limit`."""
    since: datetime | None
    """When the oldest of them was accepted."""
    error: str | None
    """Why the last attempt to send has failed, such as a full mailbox; None if it has succeeded."""


@dataclass(frozen=True)
class RefusedMail:
    """A message that the outbox has accepted, but will not send."""

    reason: str
    """The store's error, or that it has expired or is damaged."""
    content: bytes | None = None
    """None if the message is damaged on disk. Then it has only a reason, and may have been sent."""
    id: str = ""
    """The id that `send` or `route` has returned."""
    receiver: str | Service = ""
    """The receiver of `send`, or the destination of `route`. A publication has `envelope.subject` instead."""
    envelope: Envelope = field(default_factory=Envelope)
    accepted_at: datetime | None = None


def outbox_status_of(fields: Fields) -> OutboxStatus:
    since_ms = fields.pop("since_ms")
    return OutboxStatus(since=None if since_ms is None else datetime_from_ms(since_ms), **fields)


def refused_mail_of(fields: Fields) -> RefusedMail:
    mail = fields["mail"]
    if mail is None:
        return RefusedMail(fields["reason"])
    message = mail["message"]
    envelope = envelope_of(mail["envelope"])
    return RefusedMail(
        fields["reason"],
        content=message["content"],
        id=message["id"],
        receiver=Service(mail["service"]) if mail["service"] else envelope.destination or message["to"],
        envelope=envelope,
        accepted_at=datetime_from_ms(fields["accepted_at_ms"]),
    )
