"""The exceptions, one for each thing that a caller can do next.

Nothing was changed unless the exception is an `OutcomeUnknown`, or comes from a call that works in batches.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any


class Error(Exception):
    """The base of all exceptions of meshstore."""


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
    """The key, the id, or a value that must be unique is taken."""

    collection: str = ""
    """The full name; empty for the key of a namespace."""
    fields: Sequence[str] = ()
    """The fields that must be unique together; `["_id"]` for an id."""
    values: Sequence[Any] = ()
    """The value of each, as plain JSON; empty if they are very long."""


class Refused(Error):
    """The stored data does not allow the change. Change that data first."""


class ConditionFailed(Error):
    """A condition that you set is false. Read again, and decide anew."""


class Conflict(Error):
    """Somebody else changed what the call relied on. Try again."""


class TransactionAborted(Conflict):
    """The transaction has ended without a commit. Run it again from its beginning."""


class LockLost(Error):
    """The lock, or the presence of an engine, is no longer yours, so the write was refused. Stop the work that it protects."""


class RevisionGone(Error):
    """The nodes no longer keep the revision. Start the list or the watch again."""


class Misfit(Error):
    """A stored document does not fit the class of its collection. Correct one of them."""


class PermissionDenied(Error):
    """You lack a permission. The message says who can grant it."""


class Unauthenticated(Error):
    """The token or the certificate is missing, wrong or expired. Get a valid one."""


class QuotaExceeded(Error):
    """A quota is used up, or a queue or a disk is full. Try again after `retry_after`."""

    retry_after: float | None = None
    """Seconds to wait; None if waiting does not help, because somebody must make room."""


class Unavailable(Error):
    """No node could serve the call. Try again later."""


class DeadlineExceeded(Unavailable, TimeoutError):
    """The deadline passed before the call was executed, or before the lock was free. Try again later."""


class OutcomeUnknown(Error):
    """The write may have been applied, or may still be. Read before you repeat it."""


class Closed(Error):
    """The client was closed, or the transaction, lock, lease or watch belongs to the parent of this process. Open another."""


def invalid(field: str, rule: str, kind: type[InvalidArgument] = InvalidArgument) -> InvalidArgument:
    """The exception for an argument that breaks a rule, in the words that nodes use."""
    error = kind(f"invalid {field}: {rule}")
    error.field = field
    return error


def wrong_type(field: str, wanted: str, given: object) -> InvalidArgument:
    """The exception for an argument of the wrong type. It does not show the value, which may be a secret."""
    return invalid(field, f"must be {wanted}, not {type(given).__name__}", UnsupportedType)
