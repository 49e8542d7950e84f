"""Members that omit the advertised URL cause a warning only if their listed URL stays silent."""

import pytest
import trio

from tests.managers.cluster import Cluster
from tests.managers.machines import listing
from tests.managers.simulated import simulate
from trioetcd.testing.trace import Trace


@pytest.mark.slow
@pytest.mark.parametrize(
    ("silent_seconds", "restarts", "warnings"), [(4, False, 0), (4, True, 0), (15, False, 1)]
)
def test_one_missed_probe_causes_no_warning(silent_seconds: int, restarts: bool, warnings: int):
    async def restart_without_the_flag(cluster: Cluster) -> None:
        first, second = members = cluster.machines(2)
        for machine in members:
            machine.start(
                initial_advertise_peer_urls=machine.url, initial_cluster=listing(*members)
            )
        await cluster.check(members)
        network = second.simulation.network
        network.block_dialing(first.name, second.name)
        await second.restart()
        await trio.sleep(silent_seconds)
        if restarts:
            await second.restart()
        network.allow_dialing(first.name, second.name)
        await trio.sleep(10)
        await cluster.check(members)

    lines = []
    simulate(restart_without_the_flag, "http", seed=1, trace=Trace(lines.append))
    assert sum("takes part from an unlisted peer URL" in line for line in lines) == warnings
