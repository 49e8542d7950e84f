"""Bugs in the pauses, requests, skips and records of schedules."""

from tests.sim.planted.bug import Bug, Edit
from tests.sim.recipes.violations import LostJob, RepeatedJob, WrongJob

CLAIM, CONTROL, RUNS, STATE = (
    f"trioetcd/client/recipes/schedule/{name}.py" for name in ("claim", "control", "runs", "state")
)
FOCUS = "--recipes steering --recipe-faults "

BUGS = [
    Bug(
        "steering-claims-during-a-pause",
        WrongJob,
        [Edit(RUNS, " and not state.is_set(self._keys.paused)", "")],
        FOCUS + "lost-response",
    ),
    Bug(
        "steering-repeats-an-unanswered-request",
        RepeatedJob,
        [Edit(CONTROL, "when = [state.is_unchanged(flag)]", "when = []")],
        FOCUS + "lost-response,late-request",
    ),
    Bug(
        "steering-skips-a-requested-run",
        LostJob,
        [
            Edit(RUNS, "if claim.record.is_requested or not self._times", "if not self._times"),
            Edit(
                RUNS,
                "= now, before.due_ms, before.missed",
                "= period, before.due_ms, before.missed",
            ),
        ],
        FOCUS + "lost-response",
    ),
    Bug(
        "steering-ignores-lateness",
        WrongJob,
        [Edit(RUNS, "self._clock() - claim.record.due", "self._clock() - claim.record.started")],
        FOCUS + "client-partition",
    ),
    Bug(
        "steering-keeps-a-cancelled-claim",
        LostJob,
        [Edit(CLAIM, "self.can_withdraw = True", "self.can_withdraw = False")],
        FOCUS + "cancellation",
    ),
    Bug(
        "steering-shows-a-lost-run-as-running",
        WrongJob,
        [Edit(STATE, "self.value(name) != self.value(self.keys.running)", "False")],
        FOCUS + "revoked-lease",
    ),
]
