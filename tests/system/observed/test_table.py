"""Under each lasting fault, all observers name the victim alone, and `--can-stop` is right."""

import json
import re
import shlex
import signal
from contextlib import AsyncExitStack
from functools import partial

import pytest
import trio

from tests.cli.ctl.terminal import Terminal
from tests.polling import until
from tests.system.observed.faults import FAULTS, Fault
from tests.system.observed.observers import Complaint, Observer, doctor, prometheus, web_page
from tests.system.observed.site import HEALTHY, VICTIM, Needs, Site, open_site
from tests.system.proxy import CUT, LOST
from trioetcd.wire.support.fan_out import ask_all
from trioetcd.wire.support.tasks import background_tasks

PATIENCE_SECONDS = 120.0  # a backup counts as stopped after a minute
LOOK_SECONDS = 1.0
WRITE_PAUSE_SECONDS = 0.05
ROLES = ("leader", "follower")


def blames_only_victim(complaint: Complaint) -> bool:
    """A failing connection has two ends, of which one has to be the victim."""
    if re.search("different lineages|TwoHistories", complaint.headline):  # the operator chooses
        return True
    named = set(re.findall(r"\bm\d\b", complaint.headline))
    if " cannot reach " in complaint.headline:
        return VICTIM in named
    return (named or set(re.findall(r"\bm\d\b", complaint.evidence))) == {VICTIM}


async def expect(pattern: str, observer: Observer) -> None:
    """Wait for such a complaint, or without a pattern for silence."""
    found: list[Complaint] = []

    async def is_right() -> bool:
        found[:] = await observer()
        print(found)
        if not pattern:
            return not found
        is_named = any(re.search(pattern, one.headline) for one in found)
        return is_named and all(map(blames_only_victim, found))

    await until(
        is_right,
        PATIENCE_SECONDS,
        lambda: f"{pattern!r} from {observer}: {found}",
        interval=LOOK_SECONDS,
    )


async def keep_writing(site: Site) -> None:
    while True:
        await site.ctl("put load value --command-timeout=1s", *HEALTHY)
        await trio.sleep(WRITE_PAUSE_SECONDS)


async def can_stop(site: Site, name: str) -> bool:
    done = await site.ctl(f"doctor --can-stop {name}")
    print(done)
    assert done.out.startswith(f"{name} {'cannot' if done.status else 'can'} stop: "), done
    return done.status == 0


async def write_without(site: Site, name: str) -> None:
    """The member is paused, so that it hands nothing over, and no restart clears its state."""

    async def is_written() -> bool:
        others = site.urls.keys() - {name}
        return (await site.ctl("put after stop --command-timeout=2s", *others)).status == 0

    member = site.cluster.members[name]
    member.send(signal.SIGSTOP)
    await until(is_written, 30, f"a write without {name}")
    member.send(signal.SIGCONT)


async def check_stops(site: Site, fault: Fault) -> None:
    if not fault.may_serve:
        assert not any((await ask_all(HEALTHY, partial(can_stop, site))).values())
    for name in HEALTHY if fault.may_serve else ():
        if await can_stop(site, name):
            await write_without(site, name)
    await until(partial(can_stop, site, VICTIM), PATIENCE_SECONDS, "the victim can stop")
    await write_without(site, VICTIM)


async def observe(site: Site, fault: Fault, load: str) -> None:
    async with AsyncExitStack() as stack:
        alerts = await stack.enter_async_context(prometheus(site))
        await expect("", alerts)
        if load == "busy":
            await stack.enter_async_context(background_tasks(partial(keep_writing, site)))
        async with fault.strike(site):
            # The other observers come later, because their requests end a cluster's idleness.
            await expect(fault.alert, alerts)
            page = await stack.enter_async_context(web_page(site))
            observers = partial(doctor, site), page
            await ask_all(observers, partial(expect, fault.finding))
            await expect(fault.alert, alerts)
            await check_stops(site, fault)
            if "histories" in fault.finding:
                assert (await site.ctl("doctor")).out.startswith("2 of 3 members answer")
        await ask_all([*observers, alerts], partial(expect, ""))


@pytest.mark.parametrize("load", ["idle", "busy"])
@pytest.mark.parametrize("role", ROLES)
@pytest.mark.parametrize("name", FAULTS)
async def test_the_observers_name_the_victim_until_its_repair(name, role, load, tmp_path):
    async with open_site("trioetcd", tmp_path, FAULTS[name].needs, role) as site:
        await observe(site, FAULTS[name], load)


@pytest.mark.parametrize("role", ROLES)
@pytest.mark.parametrize("kind", ["etcd-3.4.23", "etcd-3.5.1"])
async def test_a_hung_disk_is_noticed_at_servers_that_do_not_report_it(kind, role, tmp_path):
    fault = FAULTS["hung disk"]
    async with open_site(kind, tmp_path, fault.needs, role) as site:
        async with fault.strike(site):
            await check_stops(site, fault)  # first, while nothing has met the disk
            await expect("does not (serve|answer)", partial(doctor, site))
        await expect("", partial(doctor, site))


async def follow(site: Site, advice: str) -> None:
    """Run the `move-leader` in a line of advice, with no other flags than it has."""
    words = shlex.split(advice.rpartition(" ctl ")[2])
    done = await Terminal(None).run(*words)
    assert (done.status, words[1]) == (0, "move-leader"), done


async def hand_over(site: Site) -> str:
    """Follow the advice for a leader that may not stop, and return the advice to undo that."""
    done = await site.ctl(f"doctor --can-stop {VICTIM} -w json")
    answer = json.loads(done.out)
    assert (done.status, "move-leader" in answer["reason"]) == (1, True), done
    _, move, move_back = answer["mend"]
    await follow(site, move)
    return move_back


ROUTES = [Needs.NOTHING, Needs.BALANCER, Needs.HTTP_ELSEWHERE]


@pytest.mark.parametrize("needs", ROUTES, ids=lambda needs: needs.name)
async def test_the_leader_cannot_stop_while_only_it_connects_the_others(needs, tmp_path):
    async with open_site("trioetcd", tmp_path, needs, "leader") as site:
        await until(partial(can_stop, site, VICTIM), PATIENCE_SECONDS, interval=LOOK_SECONDS)
        site.cluster.network.set([HEALTHY, HEALTHY[::-1]], LOST)
        assert not await can_stop(site, VICTIM), "although the members have not noticed yet"
        site.cluster.network.heal()
        await until(partial(can_stop, site, VICTIM), PATIENCE_SECONDS, interval=LOOK_SECONDS)
        revision, _ = await site.cluster.alike()
        assert revision == 1, "no key has changed"
        await write_without(site, VICTIM)


@pytest.mark.parametrize("needs", ROUTES[:2], ids=lambda needs: needs.name)
@pytest.mark.parametrize("kind", ["etcd-3.4.23", "etcd-3.5.1"])
async def test_move_leader_decides_whether_the_leader_of_etcd_can_stop(kind, needs, tmp_path):
    async def is_advised() -> bool:
        return "move-leader" in (await site.ctl(f"doctor --can-stop {VICTIM}")).out

    async with open_site(kind, tmp_path, needs, "leader") as site:
        await until(is_advised, interval=LOOK_SECONDS)
        site.cluster.network.set([HEALTHY, HEALTHY[::-1]], LOST)
        move_back = await hand_over(site)
        assert not await can_stop(site, VICTIM)
        if (status := await site.victim.status()) and status.leader != status.header.member_id:
            await follow(site, move_back)
        assert await site.cluster.leader() is site.victim or kind == "etcd-3.4.23"  # no pre-vote
        site.cluster.network.heal()
        await site.cluster.move_leader(site.victim)
        await until(is_advised, interval=LOOK_SECONDS)
        await hand_over(site)
        await until(partial(can_stop, site, VICTIM), interval=LOOK_SECONDS)
        await write_without(site, VICTIM)


async def test_connections_that_etcd_reports_as_closed_are_a_no_without_advice(tmp_path):
    async def is_needed() -> bool:
        said = (await site.ctl(f"doctor --can-stop {VICTIM}")).out
        return "m1 is not connected to m2" in said and "move-leader" not in said

    async with open_site("etcd-3.5.1", tmp_path, Needs.NOTHING, "leader") as site:
        site.cluster.network.set([HEALTHY], CUT)
        await until(is_needed, what="the leader is needed", interval=LOOK_SECONDS)
