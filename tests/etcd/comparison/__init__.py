"""The parts of `compare.py`.

Requests and responses are dictionaries, in the form that etcd's JSON gateway gives them.
"""

from typing import Any

Message = dict[str, Any]


class DifferenceError(Exception):
    """The two sides do not agree."""

    def __init__(self, asked: object, theirs: object, ours: object) -> None:
        super().__init__(f"request: {asked}\n   etcd: {theirs}\n   ours: {ours}")
