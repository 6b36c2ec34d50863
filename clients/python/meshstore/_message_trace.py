"""What the store knows of a message."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime

from ._link import Fields
from ._results import datetime_from_ms


@dataclass(frozen=True)
class MessageFate:
    """Where a message is, or how it has ended."""

    id: str
    mailbox: str
    state: str
    """In its mailbox: `waiting`, `delayed`, `blocked`, `parked`, `claimed` or `dead`. Discarded: `expired`, `dropped`, `purged`
    or `missed`. With a history also `deleted`, which includes acknowledged."""
    explanation: str
    """Why, in a sentence for people."""
    at: datetime
    """When it arrived in the mailbox, or when it ended."""
    sender: str
    """The sender of its last hop."""
    origin: str
    """The sender of its content."""
    hops: int
    """How often it was forwarded."""
    delivery_count: int
    """How often it was delivered from this mailbox; 0 once it has ended."""
    last_error: str
    """Why its last delivery failed; empty if none did."""


@dataclass(frozen=True)
class MessageHop:
    """The arrival of a message in a mailbox."""

    sender: str
    mailbox: str
    revision: int
    at: datetime


@dataclass(frozen=True)
class MessageTrace:
    """What the store knows of a message, or of the copies of a publication."""

    fates: list[MessageFate]
    """Empty if the message was acknowledged, deleted or never sent, or if its discard is no longer on record."""
    hops: list[MessageHop]
    """Its arrivals, the oldest first. Empty unless the history of messages is kept."""


def trace_of(response: Fields) -> MessageTrace:
    return MessageTrace(
        [MessageFate(at=datetime_from_ms(fate.pop("at_ms")), **fate) for fate in response["fates"]],
        [MessageHop(at=datetime_from_ms(hop.pop("at_ms")), **hop) for hop in response["hops"]],
    )
