"""Each rule for peers prevents a loss: its story passes with the rule, and fails without it."""

import re
from collections.abc import Awaitable, Callable
from itertools import product
from typing import NamedTuple

import pytest
import trio

from tests.architecture.source import ROOT
from tests.sim.checks.violations import (
    Disturbance,
    Divergence,
    LostWrite,
    SplitBrain,
    StaleRead,
    Stall,
    Violation,
)
from tests.sim.damage.healing import damage
from tests.sim.damage.images import Image
from tests.sim.operators.procedures import Operator
from tests.sim.operators.simulation import run_production
from tests.sim.operators.site import Machine, Site
from tests.sim.operators.stories import (
    cut,
    expect_no_write,
    expect_own_log,
    grow,
    keep_watching,
    raise_term,
    roll_back,
    roll_back_before_growth,
    stop,
    wipe,
    without,
)
from tests.sim.restores import restore_member, snapshot_of
from trioetcd.server.healing.decision import rules
from trioetcd.server.healing.decision.verdict import Action


class Story(NamedTuple):
    play: Callable[[Operator, Site], Awaitable[None]]
    members: int
    loss: type[Violation]
    otherwise: Action | None  # what a member would do without the rule; None: apply the next rule


STORIES: dict[str, Story] = {}


def shows(rule: str, loss: type[Violation], *, members: int = 3, otherwise: Action | None = None):
    def register(play):
        STORIES[rule] = Story(play, members, loss, otherwise)
        return play

    return register


async def restore(snapshot: bytes, *machines: Machine) -> None:
    for machine in machines:
        await restore_member(machine.member, snapshot)
    for machine in machines:
        machine.start()


async def expect_no_read(site: Site, machine: Machine) -> None:
    await trio.sleep(10)
    if not isinstance(await site.call(machine, "KV/Range", key=b"k", serializable=True), Exception):
        raise StaleRead(f"{machine.member.name} serves data that its cluster does not have")


# -- Histories


@shows("other-history", StaleRead)
async def one_member_is_left_out_of_a_restore(operator, site):
    forgotten, *restored = site.machines
    await restore(await snapshot_of(site.cluster), *restored)
    await expect_no_read(site, forgotten)


@shows("older-history", SplitBrain, members=1, otherwise=Action.KEEP_APART)
async def the_first_member_bootstraps_again(operator, site):
    [first], later = site.voters, await grow(operator, site, 2)
    await wipe(first)
    cut(site, [first], later)
    first.start()
    await trio.sleep(3)
    site.cluster.network.heal()
    await expect_no_write(site, first, SplitBrain)


@shows("new-member", Stall, members=1)
async def a_member_joins(operator, site):
    await grow(operator, site, 1)


@shows("lost-data", LostWrite, otherwise=Action.ADOPT)
async def an_empty_member_meets_one_that_is_behind(operator, site):
    behind, lost, witness = site.machines
    await behind.stop()
    await site.require_write(lost)
    await witness.stop()
    await wipe(lost)
    lost.start()
    await trio.sleep(3)
    behind.start()
    await expect_no_write(site, behind, LostWrite)


@shows("other-seed", Stall, otherwise=Action.ADOPT)  # without the restored keys, it is outvoted
async def a_member_bootstraps_before_the_others_are_restored(operator, site):
    snapshot, (empty, *restored) = await snapshot_of(site.cluster), site.machines
    await stop(*restored)
    await wipe(empty)
    empty.start()
    await trio.sleep(3)
    await restore(snapshot, *restored)
    await site.check()


@shows("kept-restore", StaleRead, otherwise=Action.GIVE_WAY)
async def a_snapshot_is_restored_a_second_time(operator, site):
    snapshot, first = await snapshot_of(site.cluster), site.machines[0]
    await restore(snapshot, *site.machines)
    await site.check()
    await restore(snapshot, first)
    await expect_no_read(site, first)


@shows("unproven", Disturbance)
async def a_minority_is_restored_a_second_time(operator, site):
    snapshot, minority = await snapshot_of(site.cluster), site.machines[:2]
    await restore(snapshot, *site.machines)
    await grow(operator, site, 2)
    await stop(*minority)
    site.machines = site.machines[2:]
    await site.check()
    async with keep_watching(site):
        await restore(snapshot, *minority)
        await trio.sleep(10)
        for _ in range(4):  # each election raises the minority's term
            cut(site, minority[:1], minority[1:])
            await trio.sleep(3)
            site.cluster.network.heal()
            await trio.sleep(5)


@shows("removed", SplitBrain)
async def a_member_is_forced_while_the_others_run(operator, site):
    forced, other, _ = site.machines
    await forced.stop()
    await operator.start_forced(forced)
    await expect_no_write(site, other, SplitBrain)


@shows("forced-out", LostWrite)
async def a_member_that_is_behind_is_forced(operator, site):
    forced, other, _ = site.machines
    await forced.stop()
    await site.require_write(other)
    await operator.start_forced(forced)
    await trio.sleep(3)
    if "delete its data" in other.member.node.why_removed:
        raise LostWrite("the operator is told to delete the only copies of a write")


@shows("disowned", StaleRead, members=2)
@shows("replica-has-more", Divergence, members=2)
@shows("not-compared", Divergence, members=2)
async def the_voters_of_a_replica_are_rolled_back(operator, site):
    voters, [replica] = site.voters, await grow(operator, site, 1, replica=True)
    copies = {voter: Image.of(voter.member) for voter in voters}
    await raise_term(site, voters, 1)
    await trio.sleep(1)
    await roll_back(copies)
    cut(site, voters, [replica])
    log = replica.member.node.parts.core.log
    last_index = log.last_index
    await raise_term(site, voters, 1)  # the same indexes and the same term, with other requests
    site.cluster.network.heal()
    await trio.sleep(10)
    cut(site, voters[:1], voters[1:])  # a new leader appends without waiting for a response
    await trio.sleep(3)
    site.cluster.network.heal()
    await trio.sleep(10)
    if log.last_index != last_index:
        raise Divergence("the replica has continued its log with that of the voters")
    await expect_no_read(site, replica)


# -- Processes


@shows("twin", Disturbance, members=1)
async def the_machine_of_a_voter_is_cloned(operator, site):
    await grow(operator, site, 1, replica=True)
    async with keep_watching(site):
        await operator.clone(site, "staging", forces=False, keeps_url=True)
        await trio.sleep(5)


@shows("unlisted-url", SplitBrain)
async def the_old_machine_of_a_moved_member_starts(operator, site):
    old, one, other = site.machines
    await old.stop()
    new = await operator.move_member(site, old)
    await site.check()
    cut(site, [old, one], [new, other])
    old.start()
    await site.require_write(other)
    await expect_no_write(site, one, SplitBrain)


@shows("outdated", LostWrite)
async def the_disk_from_before_a_healing_returns(operator, site):
    healed, behind, witness = site.machines
    earlier = Image.of(healed.member)
    await wipe(healed)
    healed.start()
    await site.check()
    await behind.stop()
    await site.require_write(healed)
    await witness.stop()
    await roll_back({healed: earlier})
    healed.start()
    behind.start()
    await expect_no_write(site, behind, LostWrite)


@shows("abstains", Stall)
async def a_member_is_removed_while_another_waits_for_its_log(operator, site):
    waiting, staying, leaving = site.machines
    await trio.sleep(2)
    await damage(waiting.member, "log")
    for other in (staying, leaving):
        site.cluster.network.block_dialing(other.member.name, waiting.member.name)
    waiting.start()
    await trio.sleep(20)
    await site.call(staying, "Cluster/MemberRemove", ID=leaving.id)
    await site.require_write(staying)


# -- Voters


@shows("outgrown", LostWrite, members=1, otherwise=Action.REFUSE)
async def the_first_member_is_rolled_back(operator, site):
    copies = {first: Image.of(first.member) for first in site.machines}
    await grow(operator, site, 2)
    await roll_back(copies)
    site.machines[0].start()
    await trio.sleep(3)
    await site.check()


@shows("other-leader", Disturbance)
async def two_of_five_members_are_rolled_back(operator, site):
    copies = {one: Image.of(one.member) for one in site.machines[:2]}
    apart = site.copy("copies", [*copies])
    await grow(operator, site, 2)
    await roll_back(copies)
    site.machines = site.machines[2:]
    cut(site, apart.machines, site.machines)
    await raise_term(apart, apart.machines, 4)
    await site.check()
    async with keep_watching(site):
        site.cluster.network.heal()
        # The copies give way as soon as they are called.  They keep their term, as Raft requires,
        # which then costs one election.  The rule is for the time before that.
        for caller, copy in product(site.machines, apart.machines):
            site.cluster.network.block_dialing(caller.member.name, copy.member.name)
        await trio.sleep(10)


@shows("stranger", Disturbance, members=1)
async def a_learner_of_the_former_cluster_remembers_a_healing(operator, site):
    [first], learner = site.machines, operator.new_machine()
    copy, forced = Image.of(first.member), site.copy("forced", [first])
    later = await grow(operator, site, 2)
    added = await site.require("MemberAdd", peerURLs=[learner.listed_url], isLearner=True)
    listed = {one.name or learner.member.name: tuple(one.peerURLs) for one in added.members}
    learner.configure(initial_cluster=listed, joins=True)
    learner.start()
    await wipe(first)
    first.start()
    await site.check()
    await roll_back({first: copy})
    operator.abandon(*later, learner)
    cut(site, [first], [*later, learner])
    await operator.start_forced(first)
    await forced.check()
    async with keep_watching(forced):
        site.cluster.network.heal()
        await trio.sleep(5)


@shows("diverged", Divergence)
async def later_members_call_during_an_election(operator, site):
    site, later = await roll_back_before_growth(operator, site)
    await raise_term(site, site.machines, 1)
    await site.check()
    for machine in later:
        machine.start()
    await trio.sleep(3)
    await stop(*site.machines[1:])
    await expect_own_log(site, site.machines[0])


@shows("forced-apart", Divergence, members=1)
async def former_members_call_a_forced_cluster_without_a_leader(operator, site):
    site, later = await roll_back_before_growth(operator, site)
    await operator.start_forced(site.machines[0])
    await stop(*await grow(operator, site, 1))
    await trio.sleep(3)
    for machine in later:
        machine.start()
    await expect_own_log(site, site.machines[0])


# -- The tests


@pytest.mark.slow
@pytest.mark.parametrize("rule", STORIES)
def test_the_rule_prevents_a_loss(rule: str, monkeypatch):
    play, members, loss, otherwise = STORIES[rule]
    for seed in range(1, 6):  # some losses need a race that not every schedule has
        run_production(seed, members, play)
        with monkeypatch.context() as patch:
            patch.setattr(rules, "RULES", without(rule, otherwise))
            try:
                run_production(seed, members, play)
            except loss:
                return
    pytest.fail(f"no {loss.__name__} occurs without the rule")


def test_the_source_the_table_and_the_stories_have_the_same_rules():
    folder = ROOT / "trioetcd/server/healing/decision"
    source = "".join(path.read_text() for path in folder.glob("*.py"))
    named = re.findall(r'(?:refuse\(|Action\.\w+,|rule=)\s*"([a-z-]+)"', source)
    table = re.findall(r"^\| `([a-z-]+)` \|", (ROOT / "docs/internals/peers.md").read_text(), re.M)
    assert set(named) == set(table) == set(STORIES)
