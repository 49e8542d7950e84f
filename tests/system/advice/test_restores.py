"""Advice on restores that were refused, interrupted or incomplete."""

import json
import os
import re
import shutil
from pathlib import Path

import pytest
import trio

from tests.cli.ctl.terminal import Terminal, open_terminal, say
from tests.interop.etcd_programs import program
from tests.polling import until
from tests.sim.checks.violations import LostWrite
from tests.system.advice.operator import Operator, ctl, data_of, operating, util
from tests.system.cluster import Member


def flags_for(member: Member, members: list[Member]) -> list[str]:
    """The flags with which this member is restored as one of `members`."""
    return [
        f"--name={member.name}",
        f"--data-dir={data_of(member)}",
        f"--initial-advertise-peer-urls={member.peer_url}",
        "--initial-cluster=" + ",".join(f"{one.name}={one.peer_url}" for one in members),
    ]


# -- From a snapshot


@pytest.fixture
async def snapshot(tmp_path) -> Path:
    async with open_terminal() as terminal:
        await say(terminal, "put", "saved", "value")
        await say(terminal, "snapshot", "save", str(tmp_path / "saved.db"))
    return tmp_path / "saved.db"


async def restore(operator: Operator, member: Member, snapshot: Path, *, fails=False) -> str:
    flags = *flags_for(member, operator.members), *member.flags
    return await util("snapshot", "restore", snapshot, *flags, fails=fails)


async def serve_without_last(operator: Operator, snapshot: Path, restore=restore) -> Member:
    """Restore all members.  Start all but the last, and return that member."""
    for member in operator.members:
        await restore(operator, member, snapshot)
    operator.acknowledged["saved"] = 2
    await operator.serve(*operator.members[:-1])
    return operator.members[-1]


@pytest.mark.parametrize(
    ("folder", "then"), [(".", "restores"), (".", "starts"), ("restored", "starts")]
)
async def test_an_interrupted_restore_is_repeated(tmp_path, snapshot, folder, then):
    async with operating(tmp_path, 3) as operator:
        operator.members[-1].flags = [f"--wal-dir={tmp_path}/wal"]
        last = await serve_without_last(operator, snapshot)
        (data_of(last) / folder).mkdir(exist_ok=True)
        (data_of(last) / "member").rename(data_of(last) / folder / "member.part")
        if then == "restores":
            said = await restore(operator, last, snapshot, fails=True)
            steps = "an interrupted restore has left (.*); remove it, and move (.*) away"
            [(left, log)] = re.findall(steps, said)
            shutil.rmtree(left)
            operator.move_away(log)
        else:
            paths = re.findall("move (.*?) away and restore again", await operator.refusal_of(last))
            operator.move_away(*paths[0].split(" and "))
        await restore(operator, last, snapshot)
        await operator.serve(last)


@pytest.mark.parametrize("token", [[], ["--initial-cluster-token=new"]], ids=["same ID", "new ID"])
async def test_an_old_machine_does_not_ask_for_the_other_old_machines(tmp_path, snapshot, token):
    async with operating(tmp_path, 3) as operator:
        first, old, last = operator.members

        async def advises(words: str) -> bool:
            return words in (await Terminal(None).run(f"--endpoints={old.address}", "doctor")).out

        await operator.serve(await serve_without_last(operator, snapshot))
        await operator.stop(first, old, last)
        operator.start(old)
        await until(lambda: advises("start the missing voters"))

        operator.give_up_writes_after(2)
        for member in (first, last):
            operator.move_away(data_of(member))
            flags = *flags_for(member, operator.members), "--bump-revision=9999", "--mark-compacted"
            await util("snapshot", "restore", snapshot, *flags, *token)
        operator.start(first)
        await until(lambda: advises("before you start further members"))
        assert not await advises("start the missing voters")
        await operator.stop(old)
        del operator.cluster.members[old.name]
        await operator.serve(last)


@pytest.mark.parametrize("missing", ["wal", "snap"])
async def test_half_of_a_restore_is_completed(tmp_path, snapshot, missing):
    async with operating(tmp_path, 3) as operator:
        last = await serve_without_last(operator, snapshot)
        operator.move_away(data_of(last) / "member" / missing)
        assert "restore into an empty directory" in await operator.refusal_of(last)
        operator.move_away(data_of(last))
        await restore(operator, last, snapshot)
        await operator.serve(last)


async def test_a_damaged_restore_of_etcd_is_repeated(tmp_path, snapshot):
    async def with_etcdutl(operator: Operator, member: Member, snapshot: Path) -> None:
        flags = flags_for(member, operator.members)
        await trio.run_process([program("3.5", "etcdutl"), "snapshot", "restore", snapshot, *flags])

    async with operating(tmp_path, 3) as operator:
        last = await serve_without_last(operator, snapshot, with_etcdutl)
        os.truncate(data_of(last) / "member/snap/db", 9000)
        assert "restore the snapshot again" in await operator.refusal_of(last)
        operator.move_away(data_of(last))
        await with_etcdutl(operator, last, snapshot)
        await operator.serve(last)


async def test_a_snapshot_in_the_place_of_the_database_is_restored(tmp_path):
    async with operating(tmp_path, 1) as operator:
        [member], saved = operator.members, tmp_path / "saved.db"
        await operator.serve(member)
        await ctl(member, "snapshot", "save", saved)
        revision = json.loads(await util("snapshot", "status", saved, "-w=json"))["revision"]
        await operator.expect_writes(member)
        await operator.stop(member)
        saved = saved.replace(data_of(member) / "member/snap/db")
        said = await operator.refusal_of(member)
        assert "and a new directory, which gives up all writes that the snapshot lacks" in said
        earlier = dict(operator.acknowledged)
        member.flags = [f"--data-dir={tmp_path}/new"]
        await restore(operator, member, saved)
        await operator.serve(member)
        with pytest.raises(LostWrite):
            await operator.check()
        operator.acknowledged = earlier
        operator.give_up_writes_after(revision)


# -- From an archive


async def lose_cluster(operator: Operator, archive: Path) -> int:
    """Run the cluster, lose all of its disks, and return a revision that the archive has."""
    await operator.serve(*operator.members)
    revision = await until_archived(operator, archive)
    await operator.cluster.stop()
    operator.move_away(*map(data_of, operator.members))
    return revision


async def until_archived(operator: Operator, archive: Path) -> int:
    """Wait until the archive can restore the latest write, and return such a revision."""
    latest = max(operator.acknowledged.values())

    async def end() -> int:
        histories = json.loads(await util("backup", "list", archive, "-w=json"))["histories"]
        spans = (span for one in histories for span in one["spans"])
        ends = [span["to"]["revision"] for span in spans if span["state"] == "restorable"]
        return max((one for one in ends if one >= latest), default=0)

    await until(lambda: any(archive.glob("*/*.db")))
    revision = await until(end, interval=0.3)
    await operator.expect_writes(*operator.cluster.running)
    return revision


@pytest.mark.parametrize("choice", ["restore", "another destination"])
async def test_a_rebuilt_member_waits_beside_its_backup(tmp_path, choice):
    archive = tmp_path / "archive"
    async with operating(tmp_path, 1, f"--backup-to={archive}") as operator:
        [member], revision = operator.members, await lose_cluster(operator, archive)
        operator.start(member)
        await until(lambda: f"{archive} holds the backup of a cluster" in member.log)
        assert "stop this one, move its data directory away, and restore the cluster" in member.log
        assert "give --backup-to another destination" in member.log
        await operator.stop(member)
        if choice == "restore":
            operator.give_up_writes_after(revision)
            operator.move_away(data_of(member))
            await util("backup", "restore", archive, *flags_for(member, [member]))
        else:
            operator.acknowledged.clear()
            member.flags = [f"--backup-to={tmp_path}/other"]
        await operator.serve(member)


async def test_one_member_is_restored_to_a_relative_time_and_the_others_join(tmp_path):
    archive = tmp_path / "archive"
    async with operating(tmp_path, 2, f"--backup-to={archive}") as operator:
        first, second = operator.members
        await operator.serve(first, second)
        before = await until_archived(operator, archive)
        await trio.sleep(3)
        command = "backup", "restore", archive, "--at=2s-ago"
        new = f"--data-dir={tmp_path}/new"
        said = await util(*command, *flags_for(first, operator.members), new, fails=True)
        assert "restore one member with only itself in --initial-cluster" in said
        assert "start the others with --join and empty data directories" in said
        said = await util(*command, *flags_for(first, [first]), new)
        revision = int(re.findall(r"restored revision (\d+)", said)[0])
        assert revision >= before
        await operator.cluster.stop()
        operator.give_up_writes_after(revision)
        first.flags, second.flags = [new], [f"--join=http://{first.address}"]
        await operator.serve(first)
        operator.move_away(data_of(second))
        await operator.serve(second)


@pytest.mark.parametrize("choice", ["join", "restore"])
async def test_a_member_is_restored_after_the_others_have_started(tmp_path, choice):
    async def restore(member: Member, *flags: str, fails: bool = False) -> str:
        flags = (f"--revision={revision}", *flags_for(member, operator.members), *flags)
        return await util("backup", "restore", archive, *flags, fails=fails)

    archive = tmp_path / "archive"
    async with operating(tmp_path, 3, f"--backup-to={archive}") as operator:
        *early, late = operator.members
        revision = await lose_cluster(operator, archive)
        operator.give_up_writes_after(revision)
        for member in early:
            await restore(member)
        await operator.serve(*early)
        await until_archived(operator, archive)
        said = await restore(late, fails=True)
        assert "were already restored" in said
        if choice == "join":
            assert "add this member to their cluster with --join and --replace" in said
            late.flags = [f"--join=http://{early[0].address}", "--replace"]
            await operator.serve(late)
        else:
            assert "new --initial-cluster-token, which gives up the writes of that timeline" in said
            await operator.cluster.stop()
            operator.give_up_writes_after(revision)
            operator.move_away(*map(data_of, early))
            for member in operator.members:
                said = await restore(member, "--initial-cluster-token=new")
                assert "restore the same point on every member before you start any" in said
            await operator.serve(*operator.members)
