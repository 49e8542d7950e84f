"""Planted bugs of the server."""

from tests.sim.checks.violations import StaleRead
from tests.sim.planted.bug import Bug, Edit

BUGS = [
    Bug(
        "read-without-read-index",
        StaleRead,
        [Edit("actors/raft/reads.py", "reply.answer(index)", "reply.answer(0)")],
        focus="--members=3 --features= --faults=slow-sync --pause=0.1",
    ),
]
