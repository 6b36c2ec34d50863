"""Waiting for conditions."""

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")

PATIENCE = 60.0
"""After how many seconds a wait fails. Only a broken product takes that long, even on an overloaded machine."""


def until(probe: Callable[[], T]) -> T:
    """Waits until `probe` returns something true, and returns that."""
    deadline = time.monotonic() + PATIENCE
    while not (found := probe()):
        assert time.monotonic() < deadline, f"still {found!r} after {PATIENCE} s"
        time.sleep(0.05)
    return found


def until_equal(probe: Callable[[], T], expected: T) -> None:
    """Waits until `probe` returns the expected value."""
    deadline = time.monotonic() + PATIENCE
    while (found := probe()) != expected:
        assert time.monotonic() < deadline, f"expected {expected!r}, but still {found!r} after {PATIENCE} s"
        time.sleep(0.05)
