"""If the rules for peers let a clone vote, the comparison reports the result until it is fixed."""

import re
from functools import partial

import pytest
import trio

from tests.architecture.risky_advice import ALERTS
from tests.architecture.source import ROOT
from tests.sim.cluster import until
from tests.sim.operators.procedures import Operator
from tests.sim.operators.simulation import run_production
from tests.sim.operators.site import Machine, Site
from tests.sim.operators.stories import cut, stop, wipe, without
from tests.sim.restores import snapshot_of
from trioetcd.server.healing.decision import rules
from trioetcd.server.metrics.families import render
from trioetcd.server.metrics.storage import different_data
from trioetcd.testing.trace import Trace
from trioetcd.wire.support.tasks import background_tasks


def is_reported(site: Site) -> bool:
    duties = [member.node.services.comparison for member in site.cluster.serving]
    return any(b"trioetcd_different_data{" in render(different_data(one)) for one in duties)


async def keys_of(site: Site, machine: Machine) -> set[bytes]:
    found = await site.call(machine, "KV/Range", key=b"\0", range_end=b"\0", serializable=True)
    return {kv.key for kv in found.kvs}


async def let_a_clone_vote(operator: Operator, site: Site, writes: int) -> Machine:
    """Return the member that has accepted writes together with the clone."""
    await operator.clone(site, "staging", forces=False, keeps_url=False)
    clone = operator.strays[-1]
    cut(site, [clone], site.machines)
    [original] = [
        one for one in site.machines if one.member.settings.name == clone.member.settings.name
    ]
    first, second = (one for one in site.machines if one is not original)
    await stop(first)
    for _ in range(writes):
        await site.require_write(second)
    await trio.sleep(2)
    await stop(second, original)
    site.cluster.network.heal()
    first.start()
    for _ in range(10):
        await site.require_write(first)
    await stop(clone)
    site.cluster.slow_links(0.2)  # members with conflicting logs reject entries without a pause
    second.start()
    original.start()
    return first


@pytest.mark.slow
@pytest.mark.parametrize("writes", [3, 20])  # fewer or more than the clone's side
def test_the_writes_of_a_clones_quorum_are_noticed_and_recovered(writes: int, monkeypatch):
    trace: list[str] = []

    async def play(operator: Operator, site: Site) -> None:
        odd = await let_a_clone_vote(operator, site, writes)
        async with background_tasks(*(partial(site.keep_writing, one) for one in site.machines)):
            await until(lambda: is_reported(site), 60)
            await trio.sleep(3)
        assert is_reported(site)
        assert [one for one in site.machines if one.member.node.parts.gate.is_outvoted] == [odd]
        steps = "stop the writers,? and save a snapshot of every member before you replace any"
        assert re.search(steps, "\n".join(trace))
        assert re.search(steps, (ROOT / ALERTS).read_text(encoding="utf-8"))
        snapshots = {one: await snapshot_of(site.cluster, one.member) for one in site.machines}
        assert all(any(key in one for one in snapshots.values()) for key in site.acknowledged)

        # The manual's further steps: compare, replace, and add what is missing.
        kept = next(one for one in site.machines if one is not odd)
        missing = site.acknowledged - await keys_of(site, kept)
        assert missing
        assert all(key in snapshots[odd] for key in missing)
        await wipe(odd)
        odd.configure(join=kept.member.settings.client_urls, replace=True)
        odd.start()
        await site.require_write(odd)
        for key in sorted(missing):
            await site.call(kept, "KV/Put", key=key)
        await site.check()
        await trio.sleep(15)
        assert not is_reported(site)

    for rule in ("twin", "unlisted-url"):
        monkeypatch.setattr(rules, "RULES", without(rule, None))
    # The seed has to end the odd member's leadership, because conflicting logs cannot follow it.
    run_production({3: 1, 20: 3}[writes], 3, play, Trace(trace.append))
