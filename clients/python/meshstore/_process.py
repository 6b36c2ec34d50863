"""Per-process state, which is passed neither to forked children nor through pickles."""

from __future__ import annotations

import os
from typing import Callable, Generic, TypeVar

T = TypeVar("T")


class ProcessLocal(Generic[T]):
    """A value that each process creates for itself when it first needs it.

    It is keyed by the process id, because servers that fork in C do not run the hooks of `os.register_at_fork`. It takes no lock,
    which a child could inherit in its locked state; threads may therefore race to create the value, and all get the one that was
    stored first.
    """

    def __init__(self, create: Callable[[], T]) -> None:
        self._create = create
        self._by_pid: dict[int, T] = {}

    def get(self) -> T:
        pid = os.getpid()
        value = self._by_pid.get(pid)
        return self._by_pid.setdefault(pid, self._create()) if value is None else value

    def __reduce__(self) -> tuple[object, ...]:
        return ProcessLocal, (self._create,)
