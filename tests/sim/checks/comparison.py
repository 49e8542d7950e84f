"""Checks that the leader's comparison of the members' data stays quiet."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from unittest.mock import patch

from tests.sim.checks.violations import Divergence, Violation
from trioetcd.server.node.duties.differences import Differences


def expecting_same_data(report: Callable[[Violation], None]) -> AbstractContextManager[object]:
    """Report the first difference, although the leader itself would wait for a second one."""
    note = Differences.note

    def checked(differences: Differences, member: int, same: Mapping[str, bool]) -> None:
        note(differences, member, same)
        if found := differences.suspected:
            parts = sorted(f"{part} at {peer:x}" for peer, part in found)
            report(Divergence(f"the leader finds different {parts}"))

    return patch.object(Differences, "note", checked)
