"""Planted bugs of the queue's worker, delays, ids and order."""

from tests.sim.planted.bug import Bug, Edit
from tests.sim.recipes import violations

FOCUS = "--members=1 --recipes=queue --recipe-faults="


def _edit(module: str, old: str, new: str) -> list[Edit]:
    return [Edit(f"trioetcd/client/recipes/queue/{module}.py", old, new)]


BUGS = [
    Bug(
        "queue-counts-a-shutdown-as-an-attempt",
        violations.WrongJob,
        _edit("claims", "Attempt(attempt.number - 1,", "Attempt(attempt.number,"),
        FOCUS,
    ),
    Bug(
        "queue-ignores-a-delay",
        violations.WrongJob,
        _edit("producer", "wall_clock() + item.delay", "wall_clock()"),
        FOCUS,
    ),
    Bug(
        "queue-ignores-an-id",
        violations.RepeatedJob,
        _edit("producer", "return [is_unused], ", "return [], "),
        FOCUS,
    ),
    Bug(
        "queue-overtakes-an-ordered-retry",
        violations.WrongJob,
        _edit("search", "if self._is_ordered:", "if False:"),
        FOCUS,
    ),
]
