"""The scenarios that are explored.

    python -m tests.client.recipes.queue.exploration.scenarios [NAME...]

Without names, this also explores the scenarios for which the test suite has no time.
"""

import gc
import sys

from tests.client.recipes.queue.exploration.world import NETWORK, Exploration, Scenario
from trioetcd.client.recipes.queue.protocol.consumer import Kind

GET, TAKE, WORKER, BATCHES = (Kind.GET, 1), (Kind.TAKE, 1), (Kind.WORKER, 1), (Kind.WORKER, 2)
ENDINGS = "failed job", "shutdown", "outage"
TESTED = {
    "stale-ticket": Scenario((BATCHES, WORKER), max_faults=0, has_stale_ticket=True),
    "short-jobs": Scenario((BATCHES, WORKER), max_faults=0, job_seconds=0),
    "network": Scenario((BATCHES, WORKER), NETWORK),
    "endings": Scenario((WORKER, WORKER), ("shutdown", "outage"), max_attempts=1),
    "serial": Scenario((WORKER, WORKER), ("crash", "failed job"), order="serial"),
    "get": Scenario((TAKE, GET), ("late request",), delayed=b"b"),
    "neighbours": Scenario((WORKER, TAKE), ("failed job",), order="serial", has_neighbours=True),
    "sole-worker": Scenario((WORKER,), max_faults=2, order="ordered", job_seconds=0),
}
SCENARIOS = TESTED | {
    "endings-of-batches": Scenario((BATCHES, TAKE), ENDINGS, max_attempts=1),
    "get-all-faults": Scenario((TAKE, GET)),
}

if __name__ == "__main__":
    gc.disable()  # an exploration keeps nearly all its objects until its end
    for name in sys.argv[1:] or SCENARIOS:
        print(f"{name}: {len(Exploration(SCENARIOS[name]).run().seen):,} states", flush=True)
        gc.collect()
