"""Checks that the leader's comparison of the members' data stays quiet."""

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from unittest.mock import patch

from tests.sim.checks.violations import Divergence, Violation
from trioetcd.server.integrity.differences import KEYS, Differences


def expecting_same_data(
    report: Callable[[Violation], None], has_altered_rows: Callable[[int], bool] = lambda _: False
) -> AbstractContextManager[object]:
    """Report the first difference, although the leader itself would wait for a second one.

    `has_altered_rows` says whether a fault has altered the rows of a peer, or of the leader that
    calls it.  Their keys may then differ, because a fingerprint reads some rows.
    """
    note = Differences.note

    def checked(differences: Differences, member: int, same: Mapping[str, bool]) -> None:
        note(differences, member, same)
        excused = [KEYS] if has_altered_rows(member) else []
        if found := [part for part in sorted(same) if not same[part] and part not in excused]:
            parts = [f"{part} at {member:x}" for part in found]
            report(Divergence(f"the leader finds different {parts}"))

    return patch.object(Differences, "note", checked)
