"""Gives a client a connection in each process that uses it.

A client reaches another process through `fork` or pickling. There it connects on first use, has its own session, and does not
inherit locks, leases or watches.
"""

from __future__ import annotations

import functools
import os
import weakref
from dataclasses import dataclass, field
from typing import Any

from . import _native
from ._connecting import Settings, Target
from ._process import ProcessLocal


@dataclass
class Resources:
    """The resources that a client and its handles hold in one process. Closing the client releases them."""

    connection: _native.Connection | None = None
    # Strong references: a lock must not be released because a variable went out of scope.
    guards: set[_native.LeaseGuard] = field(default_factory=set)
    consumers: weakref.WeakSet[_native.Consumer] = field(default_factory=weakref.WeakSet)
    runners: weakref.WeakSet[_native.Runner] = field(default_factory=weakref.WeakSet)
    watches: weakref.WeakSet[Any] = field(default_factory=weakref.WeakSet)


class Connector:
    """State shared by all handles of one client."""

    def __init__(self, target: Target, connection: _native.Connection | None) -> None:
        """`connection` is None for an unpickled copy."""
        self._target = target
        self._is_copy = connection is None
        self.closed = False
        self.resources = ProcessLocal(Resources)
        self.resources.get().connection = connection

    def connection(self) -> _native.Connection:
        """The connection of this process."""
        resources = self.resources.get()
        if resources.connection is None:
            settings = self._target.settings()
            if self._is_copy:
                resources.connection = _shared_connection(settings, os.getpid())
            else:
                resources.connection = _native.Connection.lazy(settings)
        return resources.connection

    def own_connection(self) -> _native.Connection | None:
        """The connection of this process, if there is one that no other client uses."""
        return None if self._is_copy else self.resources.get().connection

    def __reduce__(self) -> tuple[object, ...]:
        return Connector, (self._target, None), {"closed": self.closed}


@functools.lru_cache(maxsize=16)
def _shared_connection(settings: Settings, pid: int) -> _native.Connection:
    """A pool worker gets a new copy of the client for each task. The copies share a connection, or sessions would pile up."""
    return _native.Connection.lazy(settings)
