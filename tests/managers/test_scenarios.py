"""The managers' scenarios end well in the simulator, and the manual lists them."""

import re

import pytest

from tests.architecture.source import ROOT
from tests.managers.cluster import Cluster
from tests.managers.scenarios import SCENARIOS, schemes_of
from tests.managers.simulated import simulate
from tests.sim.checks.violations import WrongResult


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "scheme"), [(name, scheme) for name in SCENARIOS for scheme in schemes_of(name)]
)
def test_the_cluster_serves_its_keys_afterwards(name: str, scheme: str, seed_offset: int):
    simulate(SCENARIOS[name], scheme, seed=1 + seed_offset)


@pytest.mark.slow
def test_the_check_notices_lost_keys():
    async def lose_the_volume(cluster: Cluster) -> None:
        [only] = cluster.machines(1)
        only.start(initial_advertise_peer_urls=only.url)
        await cluster.check([only])
        await only.kill()
        only.wipe()
        await cluster.check([only])

    with pytest.raises(WrongResult, match=r"lacks \[b'key0'\]"):
        simulate(lose_the_volume, "http", seed=1)


def test_the_documentation_links_the_scenarios_of_each_manager():
    page = (ROOT / "docs/internals/simulation.md").read_text()
    linked = set(re.findall(r"tests/managers/scenarios/(\w+)\.py", page))
    assert linked == {name.partition(".")[0] for name in SCENARIOS}
