"""Lets other greenlets run while a blocking call waits, if gevent has patched the sockets of the program.

The call then runs in the background, as for asyncio, and the hub watches the mailbox in which its outcome arrives. gevent is
looked for at each call, because gunicorn patches its workers after it has preloaded the application.
"""

from __future__ import annotations

import importlib
import sys
import weakref
from typing import Any, TypeVar, cast

from ._completion import deliver
from ._native import Mailbox, Pending
from ._process import ProcessLocal

R = TypeVar("R")

_READABLE = 1


class HubCalls:
    """The calls for which the greenlets of one thread wait."""

    def __init__(self, hub: Any) -> None:
        self._new_future = importlib.import_module("gevent.event").AsyncResult
        self._mailbox = Mailbox()
        self._watcher = hub.loop.io(self._mailbox.fileno(), _READABLE)

    def wait(self, pending: Pending[R]) -> R:
        """Runs a native call. Killing the greenlet, or a `gevent.Timeout`, cancels it."""
        future = self._new_future()
        ticket = self._mailbox.start(pending, future)
        try:
            if not self._watcher.active:
                self._watcher.start(self._deliver)
            return cast("R", future.get())
        finally:
            self._mailbox.cancel(ticket)
            # A lock that came together with a timeout is released by dropping it, and the traceback refers to the future.
            future.set(None)

    def _deliver(self) -> None:
        # An active watcher would keep `gevent.wait()` from returning.
        if not deliver(self._mailbox) or self._mailbox.is_idle():
            self._watcher.stop()


_by_hub: ProcessLocal[weakref.WeakKeyDictionary[object, HubCalls]] = ProcessLocal(weakref.WeakKeyDictionary)


def hub_calls() -> HubCalls | None:
    """Those of this thread; None if the caller is to block it."""
    # Another thread may be in the middle of importing it.
    is_patched = getattr(sys.modules.get("gevent.monkey"), "is_module_patched", None)
    if is_patched is None or not is_patched("socket"):
        return None
    gevent = sys.modules["gevent"]
    hub = gevent.get_hub()
    # The hub runs callbacks and signal handlers, and cannot yield to itself.
    if gevent.getcurrent() is hub:
        return None
    by_hub = _by_hub.get()
    if hub not in by_hub:
        by_hub[hub] = HubCalls(hub)
    return by_hub[hub]
