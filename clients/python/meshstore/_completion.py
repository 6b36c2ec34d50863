"""Hands the outcomes of native calls to the futures of an event loop: that of asyncio, or the hub of gevent."""

from __future__ import annotations

from ._native import Mailbox
from .errors import Closed


def deliver(mailbox: Mailbox) -> bool:
    """Completes the futures whose outcomes have arrived. Returns False if the mailbox belongs to the parent process."""
    try:
        outcomes = mailbox.collect()
    except Closed:
        return False
    for future, value, error in outcomes:
        if future.cancelled():
            continue
        if error is None:
            future.set_result(value)
        else:
            future.set_exception(error)
    return True
