"""--force-new-cluster, in every state that a last member may be in."""

import random
from collections.abc import Callable, Sequence
from dataclasses import replace

import pytest
import trio

from tests.server.peer.cluster import PATIENCE, Cluster, Member, three_members
from tests.server.peer.membership import REMOVE, add_member
from tests.server.startup.member_files import database
from tests.server.startup.storage import open_storage
from trioetcd import StartError
from trioetcd.actors.apply.actor import SLICE_ENTRIES
from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.cluster.change_checks import addition, promotion, update
from trioetcd.actors.cluster.member import Member as Named
from trioetcd.actors.raft.types import (
    AnyConfChange,
    ConfChange,
    ConfChangeSingle,
    ConfChangeTransition,
    ConfChangeType,
    ConfChangeV2,
    ConfState,
    Entry,
    HardState,
    Snapshot,
    SnapshotMetadata,
)
from trioetcd.actors.snapshot import files
from trioetcd.actors.snapshot.recovery import Recovered, recover
from trioetcd.actors.wal.records import SnapshotRecord
from trioetcd.actors.wal.writer import LogWriter
from trioetcd.server.startup.force_new_cluster import go_on_alone
from trioetcd.testing.disk import SimulatedDisk
from trioetcd.testing.machine import Mount
from trioetcd.wire.pb import etcdserverpb

WAL, SNAP = "/member/wal", "/member/snap"
LIST = "/etcdserverpb.Cluster/MemberList"

type Changes = Callable[[int, Sequence[int]], list[AnyConfChange]]
"""What a log ends with, of the member itself and the two others."""


async def kill_all(cluster: Cluster) -> None:
    for member in cluster.running:
        await member.kill()


def log_of(member: Member) -> Recovered:
    return recover(member.disk, WAL, SNAP)


def extend(member: Member, changes: Sequence[AnyConfChange], *, committed: bool) -> None:
    """The log of a member that does not run ends with these."""
    found = log_of(member)
    log = LogWriter.resume(member.disk, WAL, found.log)
    term, vote, commit = found.hard_state
    last = found.entries[-1].index if found.entries else found.log.snapshot.index
    entries = [
        Entry(change.entry_type, term, index, change.marshal())
        for index, change in enumerate(changes, last + 1)
    ]
    log.append(entries, HardState(term, vote, last + len(entries) if committed else commit))
    log.write()
    log.sync()
    log.close()


async def revive(member: Member, *, force: bool = True) -> None:
    member.settings = replace(member.settings, force_new_cluster=force)
    with trio.fail_after(PATIENCE):
        await member.start()


async def members_of(member: Member) -> list[etcdserverpb.Member]:
    request = etcdserverpb.MemberListRequest(linearizable=True)
    answer = await member.caller.call(LIST, request, etcdserverpb.MemberListResponse)
    return list(answer.members)


async def check_alone(member: Member, key: bytes = b"kept") -> None:
    """It has the data, leads, takes writes, and is the only member, a voter."""
    node = member.node
    assert node is not None
    assert (await member.caller.get(key)).count == 1
    assert not isinstance(await member.caller.put(b"more"), str)
    assert node.parts.raft.status.leader == node.member_id
    [only] = await members_of(member)
    assert (only.ID, only.isLearner, only.name) == (node.member_id, False, member.settings.name)
    assert tuple(only.peerURLs) == member.settings.peer_urls
    state = node.parts.core.status().conf_state
    assert state == (((node.member_id,),) + ((),) * 3 + (False,))


async def check_for_good(cluster: Cluster, member: Member) -> None:
    """So it does with the flag left where it was, without it, and with another member."""
    await check_alone(member)
    for force in (True, False):
        log = log_of(member).entries if force else []
        await member.kill()
        await revive(member, force=force)
        assert not force or log_of(member).entries[: len(log)] == log
        await check_alone(member)
    for name in [name for name in cluster.members if name != member.settings.name]:
        del cluster.members[name]
    added = await add_member(cluster, "new")
    assert (await added.caller.get(b"kept")).count == 1
    assert not isinstance(await added.caller.put(b"by both"), str)
    assert len(await members_of(added)) == 2


def joint(*changes: tuple[ConfChangeType, int], explicit: bool = True) -> ConfChangeV2:
    singles = tuple(ConfChangeSingle(kind, member) for kind, member in changes)
    kinds = ConfChangeTransition
    return ConfChangeV2(singles, kinds.JOINT_EXPLICIT if explicit else kinds.JOINT_IMPLICIT)


TAKER = 0xBEEF  # a member that has taken over another one's URLs
ADD, GO, LEARN = ConfChangeType.ADD_NODE, ConfChangeType.REMOVE_NODE, ConfChangeType.ADD_LEARNER
TAILS: dict[str, Changes] = {
    "none": lambda own, others: [],
    "another was added": lambda own, others: [addition(Named(7, ("http://x:1",)))],
    "a learner was added": lambda own, others: [addition(Named(7, ("http://x:1",), True))],
    "another was removed": lambda own, others: [ConfChange.removal(others[0])],
    "another was moved": lambda own, others: [update(others[0], ["http://x:1"])],
    "it was removed": lambda own, others: [ConfChange.removal(own)],
    "its successor has its URLs": lambda own, others: [
        ConfChange.removal(own),
        addition(Named(TAKER, ("http://a:2380",))),
        ConfChange.removal(others[0]),
    ],
    "joint, stays": lambda own, others: [joint((GO, others[0]), (ADD, 7))],
    "joint, goes": lambda own, others: [joint((GO, own), (ADD, 7))],
    "joint, becomes a learner": lambda own, others: [joint((LEARN, own), (ADD, 7))],
    "joint, left by itself": lambda own, others: [joint((GO, own), (ADD, 7), explicit=False)],
    "joint, and left": lambda own, others: [joint((GO, own), (ADD, 7)), ConfChangeV2()],
}


@pytest.mark.slow
@pytest.mark.parametrize("committed", [True, False], ids=["committed", "uncommitted"])
@pytest.mark.parametrize("tail", TAILS)
async def test_a_voter_continues_alone(tail: str, committed: bool, autojump_clock):
    async with three_members() as cluster:
        await (await cluster.leader()).caller.put(b"kept")
        await cluster.settled()
        last = cluster.members["a"]
        ids = {name: one.node.member_id for name, one in cluster.members.items()}
        await kill_all(cluster)
        extend(last, TAILS[tail](ids["a"], (ids["b"], ids["c"])), committed=committed)
        await revive(last)
        await check_for_good(cluster, last)


@pytest.mark.slow
@pytest.mark.parametrize("tail", ["none", "promoted", "added anew, others removed", "removed"])
async def test_a_learner_continues_alone(tail: str, autojump_clock):
    """Promoted: its promotion was under way.  Added anew: what the release 61845ce left behind."""
    async with three_members() as cluster:
        await (await cluster.leader()).caller.put(b"kept")
        learner = await add_member(cluster, "d", learner=True)
        await cluster.settled()
        own = learner.node.member_id
        others = sorted({one.node.member_id for one in cluster.running} - {own})
        await kill_all(cluster)
        tails: dict[str, list[AnyConfChange]] = {
            "none": [],
            "promoted": [promotion(own)],
            "added anew, others removed": [
                addition(Named(own, learner.settings.peer_urls)),
                *map(ConfChange.removal, others),
            ],
            "removed": [ConfChange.removal(own)],
        }
        extend(learner, tails[tail], committed=tail != "promoted")
        await revive(learner)
        await check_for_good(cluster, learner)


@pytest.mark.slow
async def test_a_member_that_applied_its_removal_continues_under_another_id(autojump_clock):
    async with three_members() as cluster:
        leader = await cluster.leader()
        await leader.caller.put(b"kept")
        gone = next(one for one in cluster.running if one is not leader)
        node = gone.node
        await trio.sleep(6)
        request = etcdserverpb.MemberRemoveRequest(ID=node.member_id)
        await leader.caller.call(REMOVE, request, etcdserverpb.MemberRemoveResponse)
        with trio.fail_after(PATIENCE):
            await node.stopped.wait()
        await gone.kill()
        await kill_all(cluster)
        before = set(gone.disk.list(WAL))
        await revive(gone)
        assert gone.node.member_id != node.member_id
        [deleted] = before - set(gone.disk.list(WAL))
        assert ("info", "purged", {"file": deleted}) in gone.log.lines
        await check_for_good(cluster, gone)


@pytest.mark.slow
async def test_a_member_that_missed_its_removal_continues_next_to_the_old_cluster(autojump_clock):
    """Its log takes many steps to apply; if it spoke to them meanwhile, they would tell it."""
    async with three_members() as cluster:
        leader = await cluster.leader()
        await leader.caller.put(b"kept")
        await cluster.settled()
        gone = next(one for one in cluster.running if one is not leader)
        removed = gone.node.member_id
        await trio.sleep(6)
        await gone.kill()
        of_nobody = update(0xBAD, [])  # is refused, and changes nothing
        extend(gone, [of_nobody] * (SLICE_ENTRIES * 40), committed=False)
        request = etcdserverpb.MemberRemoveRequest(ID=removed)
        await leader.caller.call(REMOVE, request, etcdserverpb.MemberRemoveResponse)
        await trio.sleep(10)  # the others speak to a removed member for a while
        await revive(gone)
        await trio.sleep(10)
        assert not gone.node.parts.removed.is_set()
        await check_alone(gone)
        assert not isinstance(await leader.caller.put(b"elsewhere"), str)
        assert (await gone.caller.get(b"elsewhere")).count == 0


@pytest.mark.slow
async def test_a_snapshot_and_an_empty_log_are_enough(autojump_clock):
    async with three_members() as cluster:
        await (await cluster.leader()).caller.put(b"kept")
        learner = await add_member(cluster, "d", learner=True)
        await cluster.settled()
        node = learner.node
        rows = node.parts.rows
        position = SnapshotMetadata(
            rows.applied_index, rows.applied_term, node.parts.core.status().conf_state
        )
        await kill_all(cluster)
        found, disk = log_of(learner), SimulatedDisk(random.Random(1))
        disk.mkdir(SNAP)
        log = LogWriter.create(disk, WAL, found.metadata)
        files.save(disk, SNAP, Snapshot(position))
        log.append(
            [], HardState(found.hard_state.term, 0, position.index), SnapshotRecord(*position)
        )
        log.write()
        log.sync()
        log.close()
        learner.disk = disk
        assert log_of(learner).entries == []
        await revive(learner)
        await check_for_good(cluster, learner)


@pytest.mark.slow
async def test_a_member_that_was_sent_no_entry_of_its_own_addition(autojump_clock):
    async with three_members() as cluster:
        await (await cluster.leader()).caller.put(b"kept")
        await cluster.settled()
        a = cluster.members["a"]
        await kill_all(cluster)
        found = log_of(a)
        joining = cluster.add(cluster.settings("d", ["a", "b", "c", "d"], joins=True))
        metadata = etcdserverpb.Metadata.FromString(found.metadata)
        metadata.NodeID = 0xD
        joining.disk.mkdir("/member")
        LogWriter.create(
            joining.disk,
            WAL,
            metadata.SerializeToString(),
            entries=found.entries,
            state=found.hard_state,
        ).close()
        await revive(joining)
        await check_for_good(cluster, joining)


@pytest.mark.slow
async def test_the_next_startup_completes_it_after_a_crash_at_any_point(autojump_clock):
    """The log is the old one or the new one, never half of it.

    This force removes no voter; tests/sim/test_forced_jump.py interrupts one that does.
    """
    async with three_members() as cluster:
        await (await cluster.leader()).caller.put(b"kept")
        await cluster.settled()
        voter = cluster.members["a"]
        own, *others = (one.node.member_id for one in cluster.members.values())
        await kill_all(cluster)
        learner = addition(Named(7, ("http://x:1",), True))
        extend(voter, [*map(ConfChange.removal, others), learner], committed=True)
        old = log_of(voter)
    settings = replace(voter.settings, force_new_cluster=True)
    ended = False
    operations = 0
    while not ended:
        disk = SimulatedDisk(random.Random(operations))
        disk.mkdir(SNAP)
        LogWriter.create(disk, WAL, old.metadata, entries=old.entries, state=old.hard_state).close()
        mount = Mount(disk, disk.crash if operations % 2 else disk.kill)
        mount.operations_left = operations
        try:
            open_storage(settings, mount)
        except StartError:
            assert mount.is_gone
        else:
            ended = True
            disk.kill()
        found = recover(disk, WAL, SNAP)
        whole = found.entries[: len(old.entries)]
        assert whole == old.entries
        assert len(found.entries) - len(old.entries) in (0, 3), "1 removed, a new era"
        for _ in range(2):
            again = open_storage(settings, disk)
            disk.kill()
            assert again.member_id == own
            assert len(again.entries) == len(old.entries) + 3
            assert again.hard_state.commit == again.entries[-1].index
        operations += 1
    assert operations > 10


@pytest.mark.slow
def test_a_member_without_entries_is_refused_with_advice_and_unchanged():
    disk = SimulatedDisk(random.Random(1))
    cluster = Cluster.settings(None, "d", ["a", "d"], joins=True, force_new_cluster=True)  # type: ignore[arg-type]
    disk.mkdir("/member")
    metadata = etcdserverpb.Metadata(NodeID=4, ClusterID=1).SerializeToString()
    LogWriter.create(disk, WAL, metadata).close()
    before = {name: disk.peek(f"{WAL}/{name}") for name in disk.list(WAL)}
    with pytest.raises(StartError, match="has received none from its cluster: start it without"):
        open_storage(cluster, disk)
    assert {name: disk.peek(f"{WAL}/{name}") for name in disk.list(WAL)} == before
    open_storage(replace(cluster, force_new_cluster=False), disk)


@pytest.mark.parametrize("term", [3, 9])
@pytest.mark.parametrize("removed", [1, 2])
def test_the_whole_log_is_committed_in_a_new_term_under_a_permitted_id(term, removed):
    removal, voters = ConfChange.removal(removed), ConfState((1, 2, 3))
    entries = [Entry(removal.entry_type, 3, 7, removal.marshal())]
    backend, snapshot = Backend(database(6)), SnapshotMetadata(6, 3, voters)
    last = go_on_alone(
        1, ["http://m1:2380"], backend, voters, snapshot, entries, HardState(term, 2, 6)
    )
    own, log, hard_state = last.member_id, last.entries, last.hard_state
    assert (own == 1) == (removed != 1)
    assert log[:1] == entries
    assert {entry.term for entry in log[1:]} == {term + 1}
    assert hard_state == HardState(term + 1, own, log[-2].index)  # the last one notes the jump
