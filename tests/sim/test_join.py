"""Members that join with `join` and `replace`, or are promoted automatically, under faults."""

import math
import os.path
import re
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest
import trio

from tests.sim import cluster as simulated
from tests.sim.clients import library
from tests.sim.cluster import Cluster, run_cluster, simple_settings
from tests.sim.damage.repairs import until
from tests.sim.joining import FAST, SECONDS, by_hand, joining, kill, outcome, roles, writing
from tests.sim.member import FaultyMember
from trioetcd.actors.backend.buckets import KEY
from trioetcd.actors.cluster.change_checks import HEALTH_INTERVAL
from trioetcd.actors.snapshot.actor import Retention
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.errors import ReplacementRefused
from trioetcd.server.node.duties import promotion
from trioetcd.server.startup import join_request
from trioetcd.server.startup import start as node_module
from trioetcd.server.startup.entering import Entrance
from trioetcd.testing.network import Route
from trioetcd.testing.trace import Trace
from trioetcd.wire.pb import etcdserverpb

ROOT = {"user": "root", "password": "secret"}
FOUNDERS = {f"m{number}": (f"http://m{number}:2380",) for number in (1, 2, 3)}

run_scenario = partial(simulated.run_scenario, joinable=True, heartbeat_interval=0.2)


@pytest.mark.slow
def test_growing_from_one_to_five_and_replacing_one_loses_and_pauses_no_write():
    async def play(cluster: Cluster) -> None:
        async with writing(cluster) as times:
            for names in (("m2", "m3"), ("m4", "m5")):
                new = [cluster.add(joining(name)) for name in names]
                for member in new:  # at once, although only one may be a learner
                    member.boot()
                assert [await outcome(member) for member in new] == ["", ""]
            lost = cluster.members[2]
            old = lost.node.member_id
            await kill(lost)
            lost.replace_disk(joining("m3", replace=True))
            assert await outcome(lost) == ""
        assert lost.node.member_id != old
        assert await roles(cluster) == ["m1", "m2", "m3", "m4", "m5"]
        assert max(map(float.__sub__, times[1:], times, strict=False)) < 0.5

    run_scenario(1, play, members=1, retention=Retention(snapshot_count=20, catchup_entries=5))


# -- A crash at every step


class Crash:
    """Ends a member at the given step of a join.

    A step is an operation on the disk of the member that joins, or a line in the log of any member
    about the membership, a snapshot, or the phases of a startup.
    """

    def __init__(self) -> None:
        self.steps_left = -1
        self.victim: FaultyMember | None = None
        self.has_struck = False

    def logged(self, line: str) -> None:
        if re.search(r" (member|learner|snapshot|change) ", line):
            self.step()

    def step(self) -> None:
        self.steps_left -= 1
        if self.steps_left == 0:
            self.has_struck = True
            self.victim.lose_power()


def join_with_a_crash(monkeypatch, step: int, size: int, fault: str, *, replaces: bool) -> bool:
    """Return whether the join had so many steps."""
    crash = Crash()

    async def play(cluster: Cluster) -> None:
        await cluster.until_serving(SECONDS)
        leader = await cluster.leader()
        names = [member.name for member in cluster.members]
        if replaces:
            member = next(one for one in cluster.members if one is not leader)
            await kill(member)
            member.replace_disk(joining(member.name, *names, replace=True, **FAST))
        else:
            member = cluster.add(joining("new", *names, **FAST))
        others = [one for one in cluster.members if one is not member]
        crash.victim, crash.steps_left = leader if fault == "leader" else member, step
        open_storage = node_module.open_storage

        def counting(plan, situation):
            if situation.settings is member.settings:
                mount = situation.directory.disk
                touch = mount.touch
                mount.touch = lambda: (crash.step(), touch())
            return open_storage(plan, situation)

        async with writing(cluster, pause=0.5):
            with monkeypatch.context() as patch:
                patch.setattr(node_module, "open_storage", counting)
                member.boot()
                await until(lambda: crash.has_struck or member.node)
            crash.steps_left = -1
            if crash.has_struck:
                await crash.victim.ended()
                if fault == "leader":
                    leader.boot()
                else:
                    await check_quorum(cluster, others, member)
                    if fault == "disk" and "new" not in await roles(cluster):
                        member.replace_disk(member.settings)
            assert await outcome(member) == "" or await outcome(member) == ""
            await cluster.until_serving(SECONDS)
        assert await roles(cluster) == sorted({*names, member.name})

    first = [replace(one, **FAST) for one in simple_settings(size)]
    run_cluster(step, play, lambda rng: first, Trace(crash.logged))
    return crash.has_struck


async def check_quorum(cluster: Cluster, others: list[FaultyMember], member: FaultyMember) -> None:
    """The others serve without the crashed member, unless its join was complete."""
    await trio.sleep(0.5)
    for voter in others[0].node.parts.membership.voters:
        if voter.name == member.name and len(others) == 1:
            return  # promoted: a cluster of two needs both
        assert voter.is_started
    async with library(cluster, *others) as client:
        await client.put("after", "the crash")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("size", "fault", "replaces"),
    [(1, "joiner", False), (1, "leader", False), (2, "disk", False), (3, "disk", True)],
)
@pytest.mark.parametrize("stride", [5, 1])
def test_a_join_can_be_repeated_after_a_crash_at_any_step(
    monkeypatch, size, fault, replaces, stride
):
    step = 1
    while join_with_a_crash(monkeypatch, step, size, fault, replaces=replaces):
        step += stride
    assert step > 15


# -- Refusals


@pytest.mark.slow
@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"name": "m2"}, "already has a member named 'm2'"),
        ({"name": "m2", "replace": True}, "is running, and only one that is down"),
        ({"name": "m1", "replace": True}, "is running, and only one that is down"),
        ({"peer_urls": ("http://M2:2380",)}, "already has the peer URL http://m2:2380"),
        ({"peer_urls": ("http://localhost:2380",)}, "cannot reach http://localhost:2380"),
        ({"join": ("http://m1:2380",)}, "--join takes client URLs"),
        ({"join": ("http://m1:1",)}, "http://m1:1: connection error"),
        ({"join": ("ftp://m1",)}, "cannot use --join"),
        ({"join": (), "replace": True}, "--replace needs --join"),
    ],
)
def test_a_join_that_cannot_work_changes_nothing_and_says_why(changes, words):
    async def play(cluster: Cluster) -> None:
        member = cluster.add(joining("new"))
        member.settings = replace(member.settings, **changes)
        assert words in await outcome(member)
        assert await roles(cluster) == ["m1", "m2"]

    run_scenario(2, play, members=2)


@pytest.mark.slow
def test_a_member_that_only_the_joining_one_and_its_seed_cannot_reach_is_not_replaced():
    async def play(cluster: Cluster) -> None:
        leader = await cluster.leader()
        seed, target = (one for one in cluster.members if one is not leader)
        member = cluster.add(joining("new", seed.name, replace=True))
        member.settings = replace(member.settings, name=target.name)
        cluster.network.cut(["new", seed.name], [target.name])
        await trio.sleep(HEALTH_INTERVAL)
        assert "is running" in await outcome(member)

    run_scenario(3, play)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("changes", "is_final"),
    [
        ({}, True),
        ({"join": (), "founders": {"m1": ("http://m1:2380",)}}, True),
        ({"join": ("http://m1:1",)}, False),
        ({"replace": False}, False),
    ],
)
def test_only_the_refusal_to_replace_a_running_member_is_final(changes, is_final):
    async def play(cluster: Cluster) -> None:
        member = cluster.add(joining("new", replace=True))
        member.settings = replace(member.settings, name="m3", **changes)
        assert await outcome(member)
        assert isinstance(member.last_error, ReplacementRefused) == is_final
        assert await roles(cluster) == ["m1", "m2", "m3"]

    run_cluster(2, play, with_founders)


def with_founders(rng) -> list[NodeSettings]:
    return [
        replace(one, founders=FOUNDERS, initial_cluster={}, **FAST) for one in simple_settings(3)
    ]


@pytest.mark.slow
def test_a_replica_with_founders_waits_until_its_predecessor_stops():
    """As in a StatefulSet, whose members have no `replace`."""

    async def play(cluster: Cluster) -> None:
        old, new = (
            cluster.add(joining(host, join=(), founders=FOUNDERS, replica=True))
            for host in ("old", "new")
        )
        new.settings = replace(new.settings, name="old")
        assert await outcome(old) == ""
        new.boot()
        await trio.sleep(SECONDS / 2)
        assert (new.is_up, new.node) == (True, None)
        await kill(old)
        assert await outcome(new) == ""

    run_cluster(2, play, with_founders)


@pytest.mark.slow
@pytest.mark.parametrize("was_leader", [False, True])
def test_a_machine_that_has_only_just_fallen_silent_is_replaced_at_the_first_start(was_leader):
    async def play(cluster: Cluster) -> None:
        await trio.sleep(HEALTH_INTERVAL)
        leader = await cluster.leader()
        old = next(one for one in cluster.members if (one is leader) == was_leader)
        others = [one.name for one in cluster.members if one is not old]
        member = cluster.add(joining("new", *others, replace=True))
        member.settings = replace(member.settings, name=old.name)
        cluster.network.cut([old.name], [*others, "new"])
        assert await outcome(member) == ""

    run_scenario(3, play)


def lose_log(member: FaultyMember) -> None:
    for name in member.disk.list("/member/wal"):
        member.disk.unlink(f"/member/wal/{name}")


def lose_log_and_flip_bit(member: FaultyMember) -> None:
    lose_log(member)
    assert member.flip_bit(KEY)


def lose_log_and_rows(member: FaultyMember) -> None:
    lose_log(member)
    member._engine = None


def unmount_log(member: FaultyMember) -> None:
    member.settings = replace(member.settings, wal_dir=Path("/mnt/wal"))


def new_disk(prepare=lambda disk: None, **changes):
    def fault(member: FaultyMember) -> None:
        member.replace_disk(replace(member.settings, **changes))
        prepare(member.disk)

    return fault


def with_file(path: str):
    return new_disk(lambda disk: (disk.mkdir(os.path.dirname(path)), disk.create(path, 0).close()))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fault", "words"),
    [
        (unmount_log, "holds no log: check --wal-dir"),
        (
            with_file("/member/wal/lost+found"),
            "no log in /member/wal, but the directory contains lost+found",
        ),
        (with_file("/member/snap/db"), "a database of etcd itself"),
        (new_disk(lambda disk: disk.lock("/member/lock")), "another process is using"),
        (new_disk(lambda disk: setattr(disk, "room_bytes", 1 << 20)), "no space left"),
        (new_disk(lambda disk: setattr(disk, "room_bytes", 70 << 20)), "on device to join"),
        (new_disk(lambda disk: setattr(disk, "fail_next_write", True)), "cannot join the cluster"),
        (new_disk(audit_log=Path("/nowhere/audit")), "/nowhere/audit"),
        (new_disk(peer_urls=("http://typo:2380",)), "does not reach itself at http://typo:2380"),
    ],
)
def test_no_member_is_replaced_by_one_that_could_not_start(fault, words):
    async def play(cluster: Cluster) -> None:
        lost = cluster.members[2]
        async with library(cluster, lost) as client:
            for number in range(12):
                await client.put("key", str(number))
        await trio.sleep(HEALTH_INTERVAL)
        await kill(lost)
        lost.settings = joining("m3", replace=True)
        fault(lost)
        assert words in await outcome(lost)
        assert await roles(cluster) == ["m1", "m2", "m3"]

    run_scenario(16, play, retention=Retention(snapshot_count=10))


@pytest.mark.slow
@pytest.mark.parametrize("fault", [lose_log, lose_log_and_flip_bit])
def test_a_member_that_has_lost_its_log_is_healed_instead_of_replaced(fault):
    async def play(cluster: Cluster) -> None:
        lost = cluster.members[2]
        async with library(cluster, lost) as client:
            await client.put("key", "1")
        await trio.sleep(HEALTH_INTERVAL)
        member_id = lost.node.member_id
        await kill(lost)
        lost.settings = joining("m3", replace=True)
        fault(lost)
        assert await outcome(lost) == ""
        assert (lost.node.member_id, lost.node.parts.healer.healings) == (member_id, 1)

    run_scenario(16, play)


@pytest.mark.slow
def test_files_left_by_a_lost_log_and_database_do_not_prevent_a_replacement():
    async def play(cluster: Cluster) -> None:
        lost = cluster.members[2]
        await trio.sleep(HEALTH_INTERVAL)
        member_id = lost.node.member_id
        await kill(lost)
        lost.settings = joining("m3", replace=True)
        lose_log_and_rows(lost)
        assert await outcome(lost) == ""
        assert lost.node.member_id != member_id
        assert await roles(cluster) == ["m1", "m2", "m3"]

    run_scenario(16, play)


@pytest.mark.slow
def test_no_member_is_replaced_without_a_majority():
    async def play(cluster: Cluster) -> None:
        _, second, third = cluster.members
        await kill(second)
        await kill(third)
        third.replace_disk(joining("m3", replace=True))
        assert "it has no leader" in await outcome(third)
        assert await outcome(second) == ""
        assert await roles(cluster) == ["m1", "m2", "m3"]

    run_scenario(4, play)


@pytest.mark.slow
def test_a_member_that_cannot_reach_the_peer_ports_is_not_added():
    async def play(cluster: Cluster) -> None:
        cluster.network.cut(["new"], ["m2", "m3"])
        assert "no majority responds at its peer URLs" in await outcome(cluster.add(joining("new")))
        assert await roles(cluster) == ["m1", "m2", "m3"]

    run_scenario(5, play)


@pytest.mark.slow
@pytest.mark.parametrize("is_interrupted", [False, True])
def test_a_join_with_a_wrong_peer_url_can_be_repeated_with_the_right_one(is_interrupted):
    async def play(cluster: Cluster) -> None:
        member = cluster.add(joining("new", peer_urls=("http://typo:2380",)))
        member.boot()
        if is_interrupted:
            await trio.sleep(5)
            await kill(member)
        else:
            assert "has not reached this member at http://typo:2380" in await outcome(member)
        assert await roles(cluster) == (["?*", "m1"] if is_interrupted else ["m1"])
        member.settings = joining("new")
        assert await outcome(member) == ""
        await kill(member)
        assert await outcome(member) == ""
        assert await roles(cluster) == ["m1", "new"]

    run_scenario(6, play, members=1)


@pytest.mark.slow
def test_a_join_that_was_killed_during_its_snapshot_and_then_removed_can_be_repeated():
    async def play(cluster: Cluster) -> None:
        await cluster.until_serving(SECONDS)
        async with library(cluster, *cluster.members) as client:
            for number in range(30):
                await client.put(str(number), bytes(1000))
            await trio.sleep(5)
            cluster.network.change("m1", "new", Route(delay=0.1))
            member = cluster.add(joining("new"))
            member.boot()
            with trio.fail_after(SECONDS):
                await sending.wait()
            await kill(member)
            [learner] = (one for one in await client.cluster.members() if one.is_learner)
            await client.cluster.remove(learner.id)
            await trio.sleep(5)
        assert await outcome(member) == ""

    def logged(line: str) -> None:
        if "receiving database snapshot" in line:
            sending.set()

    sending, retention = trio.Event(), Retention(snapshot_count=10, catchup_entries=1)
    first = replace(simple_settings(1)[0], joinable=True, retention=retention)
    run_cluster(15, play, lambda rng: [first], Trace(logged))


@pytest.mark.slow
def test_a_learner_that_stays_one_is_named_as_the_obstacle():
    async def play(cluster: Cluster) -> None:
        async with library(cluster, *cluster.members) as client:
            other = await client.cluster.add("http://other:2380", learner=True)
        assert f"wait for {other.id:x} at" in await outcome(cluster.add(joining("new")))
        lost = cluster.members[2]
        await kill(lost)
        lost.replace_disk(joining("m3", replace=True))
        assert f"wait for {other.id:x} at" in await outcome(lost)
        assert await roles(cluster) == ["?*", "m1", "m2", "m3"]

    run_scenario(7, play, strict_reconfig_check=False)


@pytest.mark.slow
def test_a_member_that_was_removed_while_it_was_down_exits_at_startup():
    async def play(cluster: Cluster) -> None:
        async with library(cluster, *cluster.members) as client:
            added = await client.cluster.add("http://new:2380", learner=True)
            member = cluster.add(by_hand(cluster))
            assert await outcome(member) == ""
            await trio.sleep(2)
            await kill(member)
            await client.cluster.remove(added.id)
        assert "permanently removed" in await outcome(member)

    run_scenario(8, play, members=1)


# -- Other starting points


@pytest.mark.slow
def test_restarts_ignore_the_flags_and_first_members_are_ignored():
    async def play(cluster: Cluster) -> None:
        stale = {"initial_cluster": {"x": ("http://x:1",)}, "cluster_token": "old", "joins": True}
        member = cluster.add(joining("new", "gone", "m1", replace=True, **stale))
        assert await outcome(member) == ""
        before = member.node.member_id
        await kill(member)
        await kill(cluster.members[0])
        assert await outcome(member) == ""
        assert member.node.member_id == before

    run_scenario(9, play)


@pytest.mark.slow
def test_a_join_waits_for_an_election():
    async def play(cluster: Cluster) -> None:
        leader = await cluster.leader()
        leader.lose_power()
        member = cluster.add(joining("new", *(one.name for one in cluster.members)))
        assert await outcome(member) == ""

    run_scenario(10, play, members=5)


@pytest.mark.slow
@pytest.mark.parametrize("size", [1, 3])
def test_a_voter_that_was_added_by_hand_and_never_started_can_join(size):
    async def play(cluster: Cluster) -> None:
        await trio.sleep(HEALTH_INTERVAL + 1)
        async with library(cluster, *cluster.members) as client:
            await client.cluster.add("http://new:2380")
        assert await outcome(cluster.add(joining("new"))) == ""
        assert (await roles(cluster))[size:] == ["new"]

    run_scenario(11, play, members=size)


@pytest.mark.slow
@pytest.mark.parametrize("alarm", [etcdserverpb.NOSPACE, etcdserverpb.CORRUPT])
def test_a_member_can_be_replaced_while_an_alarm_is_on(alarm):
    async def play(cluster: Cluster) -> None:
        lost = cluster.members[2]
        request = etcdserverpb.AlarmRequest(
            action=etcdserverpb.AlarmRequest.ACTIVATE, memberID=lost.node.member_id, alarm=alarm
        )
        async with library(cluster, *cluster.members) as client:
            path = "/etcdserverpb.Maintenance/Alarm"
            await client.call(path, request, etcdserverpb.AlarmResponse)
        lost.lose_power()
        await lost.ended()
        lost.replace_disk(joining("m3", replace=True))
        assert await outcome(lost) == ""

    run_scenario(14, play)


@pytest.mark.slow
def test_with_authentication_a_join_needs_root_and_a_restart_does_not():
    async def play(cluster: Cluster) -> None:
        async with library(cluster, *cluster.members) as client:
            await client.auth.add_user("app", "secret")
            await client.auth.add_user("root", "secret")
            await client.auth.grant_role("root", "root")
            await client.auth.enable()
        member = cluster.add(joining("new"))
        for user, password in (("", ""), ("app", "secret"), ("root", "wrong")):
            member.settings = joining("new", join_user=user, join_password=password)
            assert "joining needs a user with the role root" in await outcome(member)
        member.settings = joining("new", join_user="root", join_password="secret")
        assert await outcome(member) == ""
        await kill(member)
        member.settings = joining("new")
        assert await outcome(member) == ""
        assert await roles(cluster, **ROOT) == ["m1", "m2", "new"]

    run_scenario(12, play, members=2)


# -- Learners that are added by hand


@pytest.mark.slow
def test_a_plain_learner_with_data_stays_one_when_it_restarts_with_join():
    async def play(cluster: Cluster) -> None:
        async with library(cluster, *cluster.members) as client:
            await client.cluster.add("http://new:2380", learner=True)
        member = cluster.add(by_hand(cluster))
        assert await outcome(member) == ""
        await kill(member)
        member.settings = joining("new")
        assert await outcome(member) == ""
        await trio.sleep(3)
        assert await roles(cluster) == ["m1", "new*"]

    run_scenario(16, play, members=1)


@pytest.mark.slow
def test_a_learner_that_etcd_has_added_for_a_join_is_promoted_after_a_restart(monkeypatch):
    async def add_unmarked(self) -> int:
        return (await self._client.cluster.add(*self._own.peer_urls, learner=True)).id

    async def not_yet(*_) -> None:
        pass

    async def play(cluster: Cluster) -> None:
        member = cluster.add(joining("new"))
        with monkeypatch.context() as patch:
            patch.setattr(Entrance, "_promote_if_due", not_yet)
            assert await outcome(member) == ""
        member.lose_power()
        await member.ended()
        assert await roles(cluster) == ["m1", "new*"]
        member.settings = joining("new", join=(), joinable=True)
        assert await outcome(member) == ""
        assert await roles(cluster) == ["m1", "new"]

    monkeypatch.setattr(join_request.JoinRequest, "_add", add_unmarked)
    run_scenario(17, play, members=1)


@pytest.mark.slow
@pytest.mark.parametrize("auto_promote", [False, True])
@pytest.mark.parametrize("promotes_itself", [False, True])
def test_only_marked_learners_are_promoted_also_after_restarts(
    monkeypatch, auto_promote, promotes_itself
):
    async def as_in_etcd(*_) -> None:
        pass

    async def play(cluster: Cluster) -> None:
        await trio.sleep(HEALTH_INTERVAL + 1)
        async with library(cluster, *cluster.members) as client:
            await client.cluster.add("http://new:2380", learner=True, auto_promote=auto_promote)
        for member in cluster.members:
            await kill(member)
            member.boot()
        await cluster.until_serving(SECONDS)
        await trio.sleep(3)
        assert await roles(cluster) == ["?*", "m1", "m2", "m3"]
        assert await outcome(cluster.add(by_hand(cluster))) == ""
        await trio.sleep(0 if promotes_itself and auto_promote else 3)
        assert (await roles(cluster))[3:] == ["new" if auto_promote else "new*"]

    if not promotes_itself:
        monkeypatch.setattr(Entrance, "_promote_if_due", as_in_etcd)
        monkeypatch.setattr(promotion, "ETCD_FORMAT", math.inf)
    run_scenario(13, play)
