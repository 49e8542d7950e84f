"""For each deliberate refusal in the manual, the message appears, and its remedy works."""

from __future__ import annotations

import re
from functools import partial

import pytest
import trio

from tests.architecture.source import ROOT
from tests.sim.checks.violations import LostWrite
from tests.sim.damage.healing import damage
from tests.sim.damage.images import Image
from tests.sim.operators.simulation import run_production
from tests.sim.operators.stories import expect_no_write, grow, refused_clone, roll_back, stop, wipe
from tests.sim.restores import restore_member, snapshot_of
from trioetcd.testing.trace import Trace

PAGE = (ROOT / "docs/reference/refusals.md").read_text()
ROWS = re.findall(r"^\| ([^|]+) \| `([^`]+)` \|", PAGE, re.M)
STORIES = {}


def follows(situation: str, *, members: int = 3):
    def register(play):
        STORIES[situation] = play, members
        return play

    return register


def start(*machines) -> None:
    for machine in machines:
        machine.start()


@follows("with a new `--initial-cluster-token`")
async def reinstall(operator, site, refuses):
    first, *old = site.machines
    await wipe(first)
    for machine in site.machines:
        machine.configure(cluster_token="new")
    first.start()
    await refuses(first, "stop all old members, delete data/member/identity, and restart this one")
    for machine in old:
        await wipe(machine)
    await damage(first.member, "identity")
    start(first, old[0])
    site.machines, site.acknowledged = [first, old[0]], set()


@follows("was moved without `member update`")
async def move_without_update(operator, site, refuses):
    old = site.machines.pop()
    await old.stop()
    new = operator.copy_of(old)
    new.start()
    await site.require_write(new)
    old.start()
    await trio.sleep(5)
    await old.stop()
    await refuses(new, "list its URL with `trioetcd ctl member update`")
    await site.require("MemberUpdate", ID=new.id, peerURLs=[new.url])
    site.machines.append(new)


@follows("A copy of a data directory has run")
async def clone(operator, site, refuses):
    await trio.sleep(1)
    original = site.machines[0]
    copy = await refused_clone(operator, original)
    await stop(original, copy)
    copy.start()
    await refuses(copy, "Clone a data directory")
    staging = site.copy("staging", [copy])
    await operator.force(staging)
    await staging.check()
    original.start()


@follows("takes its original's place")
async def clones_replace_two_members(operator, site, refuses):
    intact, *replaced = site.machines
    clones = {one: await refused_clone(operator, one) for one in replaced}
    await stop(*clones.values(), *replaced)
    await roll_back({one: Image.of(copy.member) for one, copy in clones.items()})
    await trio.sleep(3)
    start(*replaced)
    await refuses(replaced[0], "The majority is lost")
    await operator.continue_alone(site, intact)


@follows("restarts at its old address")
async def reboot_after_update(operator, site, refuses):
    moved, url = site.machines[0], "http://m1:3000"
    await site.require("MemberUpdate", ID=moved.id, peerURLs=[url])
    await trio.sleep(1)
    await moved.stop()
    moved.start()
    await refuses(moved, f"start it with --initial-advertise-peer-urls={url}")
    await moved.stop()
    moved.next_url = url
    moved.start()


@follows("Two of three members")
async def two_are_wiped(operator, site, refuses):
    await trio.sleep(1)
    intact, *wiped = site.machines
    for machine in wiped:
        await wipe(machine)
    start(*wiped)
    await refuses(wiped[0], "with --force-new-cluster, and let the others join it")
    await intact.stop()
    await operator.start_forced(intact)
    for machine in wiped:
        await wipe(machine)
    for machine in wiped:
        machine.configure(join=intact.member.settings.client_urls)
        machine.start()
        await site.require_write(machine)


@follows("A member that began alone has lost", members=1)
async def first_is_wiped(operator, site, refuses):
    [first], later = site.voters, await grow(operator, site, 2)
    await stop(later[0])
    await wipe(first)
    first.start()
    await refuses(first, "start the other members of that cluster")
    later[0].start()


@follows("has bootstrapped again", members=1)
async def first_bootstraps_again(operator, site, refuses):
    [first], later = site.voters, await grow(operator, site, 2)
    await stop(*later)
    await wipe(first)
    first.start()
    await trio.sleep(3)
    start(*later)
    await refuses(first, "move this one's data directory away and start it again")
    await wipe(first)
    first.start()


@follows("has lost its log", members=1)
async def single_member_without_log(operator, site, refuses):
    [only], backup = site.machines, await snapshot_of(site.cluster)
    await only.stop()
    await damage(only.member, "log")
    only.member.may_fail = True
    only.start()
    await refuses(only, "restore a backup")
    await restore_member(only.member, backup)
    only.start()


@follows("A snapshot was copied", members=1)
async def snapshot_as_database(operator, site, refuses):
    [only], snapshot = site.machines, await snapshot_of(site.cluster)
    await only.stop()
    only.member.disk.poke("data/member/snap/db", snapshot)
    only.member.may_fail = True
    only.start()
    await refuses(only, "use `trioetcd util snapshot restore` and a new directory")
    await restore_member(only.member, snapshot)
    only.start()


@follows("the later members have no leader", members=1)
async def first_is_reverted(operator, site, refuses):
    [first], copy = site.voters, Image.of(site.machines[0].member)
    later = await grow(operator, site, 2)
    await stop(later[0])
    await roll_back({first: copy})
    first.start()
    await refuses(first, "continue with the later data, start the other members")
    later[0].start()


@follows("a lease has expired", members=1)
async def lease_expires_on_copy(operator, site, refuses):
    [first] = site.machines
    await site.call(first, "Lease/LeaseGrant", ID=7, TTL=5)
    site.attempted.add(b"leased")
    await site.call(first, "KV/Put", key=b"leased", lease=7)
    copy = Image.of(first.member)
    [second] = await grow(operator, site, 1)
    await site.call(first, "Lease/LeaseRevoke", ID=7)
    for _ in range(10):  # its log is the longer one
        await site.require_write(first)
    await second.stop()
    await roll_back({first: copy})
    first.start()
    await trio.sleep(10)
    second.start()
    await refuses(first, "restart that member with --force-new-cluster, and let this one join it")
    await second.stop()
    await operator.start_forced(second)
    await wipe(first)
    first.configure(join=second.member.settings.client_urls)
    first.start()


@pytest.mark.slow
@pytest.mark.parametrize("situation", STORIES, ids=[one.__name__ for one, _ in STORIES.values()])
def test_the_message_names_a_remedy_that_works(situation: str):
    story, members = STORIES[situation]
    [message] = [message for text, message in ROWS if situation in text]
    lines = []

    async def refuses(site, machine, remedy: str) -> None:
        await expect_no_write(site, machine, LostWrite)
        logged = [line for line in lines if f" {machine.member.name} " in line]
        said = [*logged, str(machine.member.last_error)]
        assert any(message in line and remedy in line for line in said), said[-10:]

    async def play(operator, site):
        await story(operator, site, partial(refuses, site))
        await site.check()

    run_production(1, members, play, Trace(lines.append))


def test_each_row_has_a_story():
    assert [sum(situation in text for situation in STORIES) for text, _ in ROWS] == [1] * len(
        STORIES
    )
