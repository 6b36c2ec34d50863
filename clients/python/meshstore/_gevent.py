"""Lets other greenlets run while a blocking call waits, if gevent has patched the sockets of the program.

The call then runs in the background, as for asyncio, and the hub watches the mailbox in which its outcome arrives. gevent is
detected on each call, because gunicorn patches its workers after it has preloaded the application.
"""

from __future__ import annotations

import importlib
import sys
import weakref
from typing import Any, Callable, TypeVar, cast

from ._completion import deliver
from ._native import Mailbox, Pending
from ._process import ProcessLocal

R = TypeVar("R")

_READABLE = 1


class HubCalls:
    """The native calls that the greenlets of one thread are waiting for."""

    def __init__(self, hub: Any) -> None:
        self._new_future = importlib.import_module("gevent.event").AsyncResult
        self._mailbox = Mailbox()
        self._watcher = hub.loop.io(self._mailbox.fileno(), _READABLE)

    def wait(self, pending: Pending[R]) -> R:
        """Runs a native call. Killing the greenlet, or a `gevent.Timeout`, cancels it."""
        future = self._new_future()
        ticket = self._mailbox.start(pending, future)
        try:
            self._watch()
            return cast("R", future.get())
        finally:
            self._mailbox.cancel(ticket)
            # A lock acquired just as a timeout fires is released when it is dropped. Clear the future, since the traceback keeps
            # it alive.
            future.set(None)

    def acquire(self, pending: Pending[R], undo: Callable[[R], Pending[Any]]) -> R:
        """Runs a call that acquires a resource. If the greenlet is interrupted, `undo` releases it once it is acquired."""

        def undo_when_done(done: Any) -> None:
            if done.successful():
                self._start(undo(done.value))

        future = self._start(pending)
        try:
            return cast("R", future.get())
        except BaseException:
            future.rawlink(undo_when_done)
            raise

    def finish(self, *pendings: Pending[Any]) -> None:
        """Makes clean-up calls, which complete even if the greenlet is interrupted."""
        futures = [self._start(pending) for pending in pendings]
        for future in futures:
            future.get()

    def _start(self, pending: Pending[Any]) -> Any:
        """Starts a call that runs to completion, and returns its future."""
        future = self._new_future()
        self._mailbox.start(pending, future)
        self._watch()
        return future

    def _watch(self) -> None:
        if not self._watcher.active:
            self._watcher.start(self._deliver)

    def _deliver(self) -> None:
        # An active watcher would keep `gevent.wait()` from returning.
        if not deliver(self._mailbox) or self._mailbox.is_idle():
            self._watcher.stop()


_by_hub: ProcessLocal[weakref.WeakKeyDictionary[object, HubCalls]] = ProcessLocal(weakref.WeakKeyDictionary)


def hub_calls() -> HubCalls | None:
    """The `HubCalls` of this thread, or None if the caller should block the thread."""
    # Another thread may be in the middle of importing the module.
    is_patched = getattr(sys.modules.get("gevent.monkey"), "is_module_patched", None)
    if is_patched is None or not is_patched("socket"):
        return None
    # A thread without a hub has no greenlets to yield to. `get_hub` would make one, whose descriptors outlive the thread.
    hub = sys.modules["gevent._hub_local"].get_hub_if_exists()
    # The hub runs callbacks and signal handlers, and cannot yield to itself.
    if hub is None or sys.modules["gevent"].getcurrent() is hub:
        return None
    by_hub = _by_hub.get()
    if hub not in by_hub:
        by_hub[hub] = HubCalls(hub)
    return by_hub[hub]
