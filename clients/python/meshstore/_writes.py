"""Prevents a transaction from committing after one of its writes has failed.

The client has to remember such writes. The node never sees a value that could not be encoded, and does not know whether the
caller gave up on a call.
"""

from __future__ import annotations

import functools
from collections.abc import Coroutine, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Callable, TypeVar

from ._modes import operation
from .errors import AlreadyExists, ConditionFailed, NotFound, Refused, TransactionAborted

if TYPE_CHECKING:
    from typing_extensions import Concatenate, ParamSpec

    from ._link import Handle
    from ._modes import Operation

    P = ParamSpec("P")

R = TypeVar("R")

# Not failures: programs handle these within the transaction, as in "insert, or else update".
_UNMET_CONDITIONS = (AlreadyExists, ConditionFailed, NotFound)


class WriteTracker:
    """Tracks the failed and unfinished writes of one transaction."""

    def __init__(self) -> None:
        self._failure: BaseException | None = None
        self._partial_write: BaseException | None = None
        self._in_flight: dict[object, bool] = {}
        """Whether each write in flight is indivisible."""

    @contextmanager
    def tracking(self, *, indivisible: bool = False) -> Iterator[None]:
        """Tracks one write while it is in flight, and records its failure.

        An `indivisible` write makes several calls. If it fails, its earlier calls cannot be undone, so nothing may be committed.
        """
        write = object()
        self._in_flight[write] = indivisible
        try:
            yield
        except BaseException as error:
            if indivisible:
                self._partial_write = error
            elif self._failure is None and not isinstance(error, _UNMET_CONDITIONS):
                self._failure = error
            raise
        finally:
            del self._in_flight[write]

    def check(self, *, despite_failures: bool) -> None:
        """Raises an exception if a write has failed or is still in flight. An unmet condition is not a failure."""
        failure = self._partial_write if despite_failures else self._failure or self._partial_write
        if isinstance(failure, TransactionAborted):
            raise failure
        if failure is not None:
            reason = str(failure) or type(failure).__name__
            raise _not_committed(f"one of its writes has failed: {reason}") from failure
        if any(self._in_flight.values()) or (self._in_flight and not despite_failures):
            raise _not_committed("one of its writes is still under way; wait for each inside the transaction")


def _not_committed(reason: str) -> Refused:
    return Refused(f"refused: the transaction was not committed, because {reason}")


def write_operation(method: Callable[Concatenate[Any, P], Coroutine[Any, Any, R]]) -> Operation[P, R]:
    """Like `operation`, for a method that changes data and can be called in a transaction."""

    @functools.wraps(method)
    async def tracked(self: Handle[Any], /, *args: P.args, **kwargs: P.kwargs) -> R:
        if self._link.writes is None:
            return await method(self, *args, **kwargs)
        with self._link.writes.tracking():
            return await method(self, *args, **kwargs)

    return operation(tracked)
