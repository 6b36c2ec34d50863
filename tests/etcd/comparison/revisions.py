"""The map between etcd's revisions and ours, which also grow with leases, compactions and the store's background jobs.

Requests are generated with etcd's revisions and translated to ours. Our responses are translated back.
"""

import bisect
from collections.abc import Callable
from typing import Any

FIELDS = {"revision", "create_revision", "mod_revision", "start_revision", "compact_revision"} | {
    f"{bound}_{kind}_revision" for bound in ("min", "max") for kind in ("mod", "create")
}
# More revisions than the store's background jobs create between two requests.
FAR = 1_000


def _translated(value: Any, translate: Callable[[str, int], object]) -> Any:
    if isinstance(value, list):
        return [_translated(item, translate) for item in value]
    if not isinstance(value, dict):
        return value
    return {
        name: type(item)(translate(name, int(item))) if name in FIELDS else _translated(item, translate)
        for name, item in value.items()
    }


class Revisions:
    """Translates revisions between etcd and meshstore."""

    def __init__(self, ours: int) -> None:
        # For each etcd revision, our revision of the same write. An empty etcd is at revision 1.
        self._written = [0, ours]
        self._ours = ours

    @property
    def now(self) -> int:
        """etcd's current revision."""
        return len(self._written) - 1

    def learn(self, theirs: int, ours: int) -> bool:
        """Records the revisions of two responses.

        Returns whether they are consistent: ours never decreases, and increases if etcd's does.
        """
        fits = ours > self._ours if theirs > self.now else ours >= self._ours
        self._written += [ours] * (theirs - self.now)
        self._ours = max(self._ours, ours)
        return fits

    def to_ours(self, request: Any) -> Any:
        return _translated(request, self._our)

    def to_theirs(self, answer: Any) -> Any:
        return _translated(answer, self._their)

    def _our(self, field: str, revision: int) -> int:
        if revision > self.now:
            # A background job may create our next revision at any time, so use a distant one. Only a watch's start
            # revision is unaffected by that.
            return self._ours + revision - self.now + (0 if field == "start_revision" else FAR)
        return self._written[revision] if revision > 0 else revision

    def _their(self, field: str, revision: int) -> object:
        """Translates our revision to etcd's.

        A header may have a revision between two writes; other fields must name a write.
        """
        theirs = bisect.bisect_right(self._written, revision) - 1
        is_known = self._written[theirs] == revision or (field == "revision" and revision > 0)
        return theirs if is_known else f"our {revision}, which etcd does not have"
