"""Runs the scenario with a fault at each of its points."""

from itertools import count
from unittest.mock import patch

from tests.client.contract.scenario import Trial
from trioetcd.client.lease import Lease

CANCEL, LOSS, CLOSE = {"cancel": 0}, {"loss": 0}, {"close": 0}
# A loss takes a few steps to reach the task, and the cancellation may arrive at any of them.
BOTH = [{"cancel": 0, "loss": 1}, *({"loss": 0, "cancel": later} for later in range(6))]


def outcomes(host, block, step, *all_faults):
    """Run the program once for each point, check each run, and return what the runs have seen."""
    leases, finished, init = [], [], Lease.__init__

    def record(lease, *arguments):
        init(lease, *arguments)
        leases.append(lease)

    def trials():
        # A first run fills caches, and so has more points.  The sweep would end when they vanish.
        yield Trial(host, block, step, {}, 0, leases)
        for faults in all_faults:
            for point in count():
                yield (trial := Trial(host, block, step, faults, point, leases))
                trial.check()
                finished.append(trial)
                if trial.is_past_the_end:
                    break

    with patch.object(Lease, "__init__", record):
        host.run(trials())
    assert len(finished) > 5 * len(all_faults)
    return {trial.outcome for trial in finished}
