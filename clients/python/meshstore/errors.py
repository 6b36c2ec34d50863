"""Exceptions, classified by how the caller can recover.

Nothing was changed unless the exception is an `OutcomeUnknown`, or comes from a call that works in batches.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Literal

Cause = Literal[
    "NO_LEADER",
    "NOT_LEADER",
    "NO_QUORUM",
    "STOPPING",
    "STARTING",
    "UNKNOWN_CALL",
    "UNREACHABLE",
    "OVERLOADED",
    "DISK_FULL",
    "QUOTA",
    "MAILBOX_FULL",
    "OUTBOX_FULL",
    "LOCK_HELD",
]


class Error(Exception):
    """The base of all exceptions of meshstore."""

    cause: Cause | None = None
    """Narrows down an `Unavailable`, a `QuotaExceeded` or a `DeadlineExceeded`. Use it instead of the text, which may change."""


class InvalidArgument(Error, ValueError):
    """An argument is invalid. Retrying does not help; correct it."""

    field: str = ""
    """The argument, or the path of a field in it."""


class UnsupportedType(InvalidArgument, TypeError):
    """A value has a type that cannot be stored. Convert it."""


class NotFound(Error, LookupError):
    """The named item does not exist. Create it first."""

    kind: str = ""
    """For example `collection` or `document`."""
    name: str = ""


class AlreadyExists(Error):
    """An item with this name exists. Use it, or choose another name."""

    kind: str = ""
    name: str = ""


class DuplicateKey(AlreadyExists):
    """The key, the id, or a unique value already exists."""

    collection: str = ""
    """The full name; empty for the key of a namespace."""
    fields: Sequence[str] = ()
    """The fields that must be unique together; `["_id"]` for an id."""
    values: Sequence[Any] = ()
    """The value of each field, as plain JSON; empty if they are very long."""


class Refused(Error):
    """The stored data does not allow the change. Change that data first."""


class ConditionFailed(Error):
    """A precondition does not hold. Read the data again before deciding whether to retry."""


class Conflict(Error):
    """Data that the call depends on was modified concurrently. Retry the call."""


class TransactionAborted(Conflict):
    """The transaction has ended without a commit. Run it again from its beginning."""


class LockLost(Error):
    """The lock, or the presence of an engine, is no longer yours, so the write was refused. Stop the work that it protects."""


class RevisionGone(Error):
    """The nodes no longer retain the revision. Restart the listing or the watch."""


class Misfit(Error):
    """A stored document does not match its collection's model. Fix the document or the model."""


class PermissionDenied(Error):
    """You lack a permission. The message says who can grant it."""


class Unauthenticated(Error):
    """The token or the certificate is missing, wrong or expired. Get a valid one."""


class QuotaExceeded(Error):
    """A quota is exceeded, or a queue or a disk is full. Retry after `retry_after`."""

    retry_after: float | None = None
    """Seconds to wait; None if waiting does not help, because space must be freed first."""


class Unavailable(Error):
    """No node could serve the call. Try again later."""


class DeadlineExceeded(Unavailable, TimeoutError):
    """The deadline passed before the call was executed, or before the lock was free. Try again later."""


class OutcomeUnknown(Error):
    """The write may have been applied, or may still be. Read the data before retrying."""


class Closed(Error):
    """The client was closed, or the transaction, lock, lease or watch belongs to the parent of this process. Open another."""


def invalid(field: str, rule: str, kind: type[InvalidArgument] = InvalidArgument) -> InvalidArgument:
    """The exception for an invalid argument, worded like the server's errors."""
    error = kind(f"invalid {field}: {rule}")
    error.field = field
    return error


def wrong_type(field: str, wanted: str, given: object) -> InvalidArgument:
    """The exception for an argument of the wrong type. It does not show the value, which may be a secret."""
    return invalid(field, f"must be {wanted}, not {type(given).__name__}", UnsupportedType)
