"""The link to the native connection, through which every handle of the API sends its calls."""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Mapping
from dataclasses import dataclass, replace
from typing import Any, Generic

from . import _native
from ._connector import Connector, Resources
from ._modes import M, ModeAware
from ._writes import WriteTracker
from .errors import Closed, Error, NotFound, UnsupportedType

Fields = dict[str, Any]
"""A protobuf message as a dict, keyed by field name."""


def _trace_headers() -> dict[str, str]:
    """The W3C headers that name the current span, if the program uses OpenTelemetry."""
    trace = sys.modules.get("opentelemetry.trace")
    # Another thread may be in the middle of importing the module.
    if not (current_span := getattr(trace, "get_current_span", None)):
        return {}
    span = current_span().get_span_context()
    if not span.is_valid:
        return {}
    return {
        "traceparent": f"00-{span.trace_id:032x}-{span.span_id:016x}-{span.trace_flags:02x}",
        "tracestate": span.trace_state.to_header() if span.trace_state else "",
    }


@dataclass(frozen=True)
class Link(Generic[M]):
    """A reference to a client's connection, with its mode (blocking or asyncio), the calling service, and any transaction."""

    mode: M
    connector: Connector
    service: str
    deadline_ms: int | None = None
    pinned: _native.Connection | None = None
    """Set for objects that belong to one process, such as a transaction or a lock. Using it in a forked child raises `Closed`."""
    writes: WriteTracker | None = None
    """Set inside a transaction, and so is `transaction`."""
    transaction: _native.Transaction | None = None
    trace: Mapping[str, str] | None = None
    """The W3C trace headers that calls use unless the program has an active span."""

    @property
    def closed(self) -> bool:
        return self.connector.closed

    @property
    def resources(self) -> Resources:
        return self.connector.resources.get()

    @property
    def native(self) -> _native.Connection:
        """The connection, even if the client is closed."""
        native = self.pinned or self.connector.connection()
        return native if self.deadline_ms is None else native.with_deadline(self.deadline_ms)

    @property
    def connection(self) -> _native.Connection:
        if self.closed:
            raise Closed("the client is closed; connect again")
        return self.native

    def trace_headers(self) -> Mapping[str, str]:
        return _trace_headers() or self.trace or {}

    def pin(self, native: _native.Connection | None = None) -> Link[M]:
        """A link pinned to the given connection, or by default to this process's connection."""
        return replace(self, pinned=native or self.native)

    def inside(self, transaction: _native.Transaction, writes: WriteTracker) -> Link[M]:
        return replace(self, pinned=transaction.connection(), writes=writes, transaction=transaction)

    def __getstate__(self) -> dict[str, Any]:
        if self.pinned is not None:
            raise UnsupportedType(
                "a transaction, held lock, lease, engine, runner or watch belongs to its process, so neither it nor its handles "
                "can be pickled; pass the client instead"
            )
        return vars(self)

    def call(self, method: str, request: Fields) -> Awaitable[Fields]:
        return self.mode.wait(self.connection.call(method, request, **self.trace_headers()))

    async def call_if_found(self, method: str, request: Fields, *, kind: str | None = None) -> Fields | None:
        """Like `call`, but returns None if the item does not exist. With `kind`, a `NotFound` of any other kind is raised."""
        try:
            return await self.call(method, request)
        except NotFound as error:
            if kind not in (None, error.kind):
                raise
            return None

    async def write(self, method: str, request: Fields) -> int:
        """Makes a write, and returns its revision."""
        revision: int = (await self.call(method, request))["revision"]
        return revision

    def call_all(
        self, calls: list[tuple[str, Fields]], *, commit: bool
    ) -> Awaitable[tuple[list[Fields], Error | None, int]]:
        """Makes writes in the transaction, in as few round trips as possible, up to the first that fails.

        Returns the responses of those before it, its error, and the revision of the commit, if there was one.
        """
        assert self.transaction is not None
        self.connection  # noqa: B018 (raises if the client is closed)
        return self.mode.wait(self.transaction.call_all(calls, commit, **self.trace_headers()))


class Handle(ModeAware[M]):
    """The base of the objects that make calls, such as a collection or a namespace."""

    def __init__(self, link: Link[M]) -> None:
        self._link = link
        self._mode = link.mode
