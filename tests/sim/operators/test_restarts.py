"""All members restart, in each order, at each step of each procedure, next to a refused clone."""

from itertools import permutations

import pytest
import trio

from tests.sim.operators.procedures import PROCEDURES
from tests.sim.operators.simulation import STEP_SECONDS, run_production

pytestmark = pytest.mark.slow

ORDERS = {"".join(map(str, order)): order for order in permutations(range(3))}


@pytest.mark.parametrize("order", ORDERS)
@pytest.mark.parametrize("name", [name for name in PROCEDURES if name != "correct-address"])
def test_no_write_is_lost_and_all_members_serve_again(name: str, order: str):
    async def play(operator, site):
        for _ in range(2):
            await operator.join(site)
            await site.check()
        await operator.clone(site, "clone", forces=False, keeps_url=operator.rng.random() < 0.5)
        await trio.sleep(STEP_SECONDS)
        if name == "switch-on":
            await operator.move(site)
            await site.check()
        assert PROCEDURES[name].applies_to(site)

        operator.restart_share, operator.restart_order = 1.0, ORDERS[order]
        await PROCEDURES[name].run(operator, site)
        await trio.sleep(STEP_SECONDS)
        await operator.finish_step(site)
        await site.check()

    run_production(int(order), 1, play)
