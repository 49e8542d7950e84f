"""Advice on moving a member between etcd and trioetcd."""

import re
import shutil
from itertools import count

import pytest
import trio

from tests.cli.ctl.terminal import Terminal
from tests.interop.etcd_programs import program
from tests.interop.processes import clean_environment
from tests.polling import until
from tests.system.advice.operator import ETCD, Operator, ctl, data_of, operating, util
from tests.system.cluster import Member
from trioetcd.wire.support.tasks import background_tasks

AS_3_5 = "--reported-version=3.5.0"


async def migrate(member: Member, *flags: str, fails: bool = False) -> str:
    return await util("migrate", "--in-place", data_of(member), *flags, fails=fails)


async def add_again(operator: Operator, member: Member) -> None:
    """Check that the others have a leader, and replace a stopped member by an empty one."""
    leader = await operator.cluster.leader()
    await ctl(leader, "member", "remove", member.name)
    await ctl(leader, "member", "add", member.name, f"--peer-urls={member.peer_url}")
    operator.move_away(data_of(member))
    await operator.serve(member, joins=True)


# -- To trioetcd


@pytest.mark.parametrize("kind", ["etcd-3.4.23", ETCD])
async def test_the_member_that_stopped_last_is_converted_and_the_others_join(tmp_path, kind):
    async with operating(tmp_path, 3) as operator:
        operator.cluster.flags.append("--election-timeout=2000")  # the last one leads for a while
        await operator.serve(*operator.members, kind=kind)
        last = await operator.cluster.leader()
        first, second = others = [one for one in operator.members if one is not last]
        await first.end()
        await operator.expect_writes(second, last)
        await second.end()
        later = f"--start-index={(await last.status()).raftIndex + 1}"

        async def has_uncommitted_put() -> bool:
            return "meanwhile/" in await util("wal", "dump", data_of(last), later, "--type=put")

        await until(has_uncommitted_put)
        await last.end()

        async def convert(member: Member, *listed: Member, fails: bool = False) -> str:
            return await util(
                "migrate",
                f"--data-dir={data_of(member)}",
                f"--output={member.home}/new",
                f"--name={member.name}",
                f"--initial-advertise-peer-urls={member.peer_url}",
                "--initial-cluster=" + ",".join(f"{one.name}={one.peer_url}" for one in listed),
                fails=fails,
            )

        said = await convert(last, *operator.members, fails=True)
        assert "convert only the member with the highest term and index" in said
        assert "start each other member with an empty data directory and --join" in said
        positions = {}
        for member in operator.members:
            [position] = re.findall(r"term (\d+) and index (\d+)", await convert(member, member))
            positions[member] = [*map(int, position)]
        assert max(positions, key=positions.get) is last

        operator.cluster.flags.pop()
        operator.move_away(*map(data_of, operator.members))
        (last.home / "new").rename(data_of(last))
        await operator.serve(last)
        for member in others:
            member.flags += [f"--join=http://{last.address}", "--initial-cluster="]
            await operator.serve(member, joins=True)


async def test_the_old_data_are_removed_after_each_move(tmp_path):
    async with operating(tmp_path, 3) as operator:
        await operator.serve(*operator.members, kind=ETCD)
        member = await operator.cluster.follower()
        for kind, flags in (("trioetcd", ()), (ETCD, ("--back",))):
            await operator.stop(member)
            said = await migrate(member, *flags)
            [old] = re.findall("(.*) holds .*: remove it when the member has caught up", said)
            await operator.serve(member, kind=kind)
            shutil.rmtree(old)
        await member.end()
        await operator.serve(member, kind=ETCD)


@pytest.mark.parametrize(
    ("outdated", "cause"), [("wal", "a part of the log is lost"), ("snap/db", "or was replaced")]
)
async def test_a_member_whose_files_do_not_fit_is_added_again(tmp_path, outdated, cause):
    async with operating(tmp_path, 3, "--snapshot-count=5") as operator:
        await operator.serve(*operator.members, kind=ETCD)
        member = await operator.cluster.follower()
        await operator.stop(member)
        earlier = shutil.copytree(files := data_of(member) / "member", tmp_path / "earlier")
        await operator.serve(member, kind=ETCD)
        await operator.stop(member)
        operator.move_away(files / outdated)
        (earlier / outdated).rename(files / outdated)
        said = await migrate(member, fails=True)
        assert f"{cause}; if the other members have a leader, remove this member" in said
        assert "and add it again with an empty data directory" in said
        await add_again(operator, member)


@pytest.mark.parametrize("size", [1, 3])
async def test_a_log_at_a_mount_point_is_moved_or_its_member_replaced(tmp_path, size, monkeypatch):
    volume = tmp_path / "volume"
    monkeypatch.setattr("os.path.ismount", lambda path: str(path) == str(volume))
    async with operating(tmp_path, size) as operator:
        member, *others = operator.members
        member.flags = [f"--wal-dir={volume}"]
        await operator.serve(*operator.members, kind=ETCD)
        await operator.stop(member)
        said = await migrate(member, *member.flags, fails=True)
        assert "replace the member with a new one if the other members have a leader" in said
        if others:
            member.flags = []
            await add_again(operator, member)
        else:
            assert "move the log's files into a subdirectory and set --wal-dir" in said
            for file in [*volume.iterdir()]:
                (volume / "wal").mkdir(exist_ok=True)
                file.rename(volume / "wal" / file.name)
            member.flags = [f"--wal-dir={volume}/wal"]
            await migrate(member, *member.flags)
            await operator.serve(member)


async def etcdctl_2(member: Member, *words: str, check: bool = True) -> str:
    command = [program("3.4", "etcdctl"), f"--endpoints=http://{member.address}", *words]
    environment = clean_environment(ETCDCTL_API="2")
    done = await trio.run_process(command, env=environment, capture_stdout=True, check=check)
    return done.stdout.decode().strip()


@pytest.mark.parametrize(
    ("source", "steps"),
    [
        ("check", "write those that are needed with the v3 API, then remove them all"),
        ("log", "write those that are needed with the v3 API, and remove them all"),
        ("snapshot", "remove them, or move them to the v3 API"),
    ],
    ids=["check", "log", "snapshot"],
)
async def test_keys_of_the_v2_api_are_moved(tmp_path, source, steps):
    acknowledged, is_stopping, has_stopped = [0], trio.Event(), trio.Event()

    async def count_up() -> None:
        for number in count(1):
            if is_stopping.is_set():
                break
            if await etcdctl_2(member, "set", "/counter", str(number), check=False):
                acknowledged.append(number)
            await trio.sleep(0.05)
        has_stopped.set()

    async with operating(tmp_path, 1) as operator, background_tasks() as nursery:
        [member] = operator.members
        member.flags = ["--enable-v2", *["--snapshot-count=1"] * (source == "snapshot")]
        await operator.serve(member, kind=ETCD)
        nursery.start_soon(count_up)
        await until(lambda: len(acknowledged) > 3)
        if source == "check":
            done = await Terminal(None).run(f"--endpoints={member.address}", "migrate", "check")
            said = done.out
        else:
            await operator.stop(member)
            said = await migrate(member, fails=True)
            member.flags = ["--enable-v2"]
            await operator.serve(member, kind=ETCD)

        assert "keys of the v2 API" in said
        if "stop the programs that use that API" in said[: said.index(steps)]:
            is_stopping.set()
            await has_stopped.wait()
        for key in (await etcdctl_2(member, "ls", "--recursive", "--sort")).split():
            await ctl(member, "put", key, await etcdctl_2(member, "get", key))
            await operator.expect_writes(member)
            await etcdctl_2(member, "rm", key)
        assert int(await ctl(member, "get", "/counter", "--print-value-only")) >= acknowledged[-1]

        await operator.stop(member)
        said = await migrate(member, fails=True)
        assert "restart etcd with --snapshot-count=1, put two keys and stop it" in said
        member.flags = ["--snapshot-count=1"]
        await operator.serve(member, kind=ETCD)
        await operator.stop(member)
        await migrate(member)
        await operator.serve(member)
        assert int(await ctl(member, "get", "/counter", "--print-value-only")) >= acknowledged[-1]


# -- Back to etcd


async def test_all_members_are_forced_back_to_an_older_version(tmp_path):
    """The members stop one after the other, so their logs end at different entries."""
    back = "--back", "--target-version=3.5"
    async with operating(tmp_path, 3) as operator:
        first, *others = operator.members
        await operator.serve(first, *others)
        await operator.stop(first)
        said = await migrate(first, *back, fails=True)
        assert re.search("if you have stopped all members.*repeat this command with --force", said)
        await operator.expect_writes(*others)
        await operator.stop(*others)
        for member in operator.members:
            await migrate(member, *back, "--force")
        await operator.serve(first, *others, kind=ETCD)


@pytest.mark.parametrize("step", ["quota remove", "remove the replicas"])
async def test_a_member_goes_back_once_its_quotas_or_replicas_are_removed(tmp_path, step):
    async with operating(tmp_path, 1) as operator:
        [voter] = operator.members
        await operator.serve(voter)
        if step == "quota remove":
            await ctl(voter, "quota", "set", "meanwhile/", "--keys=1000000")
        else:
            replica = await operator.new_machine("replica")
            replica.flags = [f"--join=http://{voter.address}", "--replica"]
            await operator.serve(replica)
        await operator.stop(voter)
        assert step in await migrate(voter, "--back", fails=True)
        await operator.serve(voter)
        if step == "quota remove":
            await ctl(voter, "quota", "remove", "meanwhile/")
        else:
            await ctl(voter, "member", "remove", "replica")
            del operator.cluster.members["replica"]
        await operator.stop(voter)
        await migrate(voter, "--back", "--target-version=3.5")
        await operator.serve(voter, kind=ETCD)


@pytest.mark.parametrize("removed", ["quotas", "member"])
async def test_quotas_or_a_new_member_of_etcd_are_removed(tmp_path, removed):
    async with operating(tmp_path, 2) as operator:
        ours = operator.members
        for member in ours:
            member.flags = [AS_3_5, "--snapshot-count=5", "--snapshot-catchup-entries=2"]
        await operator.serve(*ours)
        await ctl(ours[0], "quota", "set", "meanwhile/", "--keys=1000000")
        new = await operator.new_machine("new")
        added = await ctl(ours[0], "member", "add", "new", f"--peer-urls={new.peer_url}")
        operator.start(new, kind=ETCD, joins=True)
        await until(lambda: any("remove them or the member" in one.log for one in ours))
        if removed == "quotas":
            await ctl(ours[0], "quota", "remove", "meanwhile/")
        else:
            await ctl(ours[0], "member", "remove", added.split()[1])
            del operator.cluster.members["new"]
