"""Delivers the results of native calls to the futures of an asyncio event loop or a gevent hub."""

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
