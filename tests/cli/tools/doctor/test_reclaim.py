"""`ctl reclaim`: a full database takes writes again, or it is said what fills it."""

import json
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path

import pytest
import trio

from tests.cli.ctl.terminal import URL, Terminal, open_terminal
from tests.client.conftest import SERVERS
from tests.interop.processes import etcd_process
from tests.seams import open_client, open_cluster, open_node
from trioetcd import Client, NodeSettings
from trioetcd.actors.wal.disk import Space
from trioetcd.cli.console import Console
from trioetcd.cli.ctl.command import find
from trioetcd.cli.ctl.flags import GLOBAL
from trioetcd.cli.ctl.session import Session
from trioetcd.cli.pflag import parse_flags
from trioetcd.cli.tools.doctor import contents as prefixes
from trioetcd.cli.tools.monitor import member_endpoints
from trioetcd.wire.errors import NoSpace
from trioetcd.wire.net.memory_network import MemoryNetwork
from trioetcd.wire.pb import etcdserverpb as pb

QUOTA = 3 << 20
VALUE = "x" * 100_000
MAX_VALUES = 100  # which it has no room for


@asynccontextmanager
async def small_server(kind: str, folder: Path) -> AsyncIterator[str]:
    """Its client URL."""
    if kind == "trioetcd":
        settings = NodeSettings(data_dir=folder / "data", quota_bytes=QUOTA)
        async with open_node(settings, listen=["http://127.0.0.1:0"]) as node:
            yield node.client_urls[0]
    else:
        flags = [f"--quota-backend-bytes={QUOTA}"]
        async with etcd_process(kind, folder / "data", flags) as etcd:
            yield etcd.client_url


async def fill(client: Client, name: str) -> None:
    """Until a write is refused."""
    number = 0
    with suppress(NoSpace):
        while number < MAX_VALUES:
            await client.put(name.format(number), VALUE)
            number += 1
            await trio.sleep(0.01)  # a quota counts what is committed, up to 0.1 s later
    assert number < MAX_VALUES


@pytest.mark.slow
@pytest.mark.parametrize("kind", SERVERS)
async def test_a_database_full_of_history_accepts_writes_again(kind: str, tmp_path: Path):
    async with small_server(kind, tmp_path) as url, open_client(url) as client:
        await fill(client, "a")
        here = Terminal(None)
        done = await here.run("--endpoints", url, "reclaim")
        assert (done.status, done.err) == (0, ""), done
        assert "compacted revision" in done.out
        assert done.out.endswith(": writes are accepted again\n")
        await client.put("a", "1")
        shown = json.loads((await here.run("--endpoints", url, "reclaim", "-w", "json")).out)
        assert shown["disarmed"] == []
        assert shown["members"][0]["quota"] == QUOTA


@pytest.mark.slow
@pytest.mark.parametrize("kind", SERVERS)
async def test_keys_that_fill_it_are_named_and_the_alarm_stays(kind: str, tmp_path: Path):
    async with small_server(kind, tmp_path) as url, open_client(url) as client:
        await client.put("/small/a", "1")
        here = Terminal(None)
        await fill(client, "/large/events/{}")
        # The quota also counts free pages, whose number depends on when the server has committed.
        while (await here.run("--endpoints", url, "reclaim")).status == 0:
            await client.put(f"/large/events/{trio.current_time()}", VALUE)
            await fill(client, f"/large/events/{trio.current_time()}/{{}}")
        done = await here.run("--endpoints", url, "reclaim")
        assert done.status == 1
        assert "live keys fill the database" in done.err
        assert f"of {QUOTA >> 20}.0 MiB" in done.err
        largest = done.err.splitlines()[1]
        assert '"/large/": ' in largest
        assert "delete keys" in done.err
        assert "compacted" not in done.out
        assert kind != "trioetcd" or "defragmented" not in done.out
        with pytest.raises(NoSpace):
            await client.put("b", "1")
        found = json.loads((await here.run("--endpoints", url, "doctor", "-w", "json")).out)
        [full] = [one for one in found if "database is full" in one["what"]]
        assert all(step.startswith("# ") for step in full["mend"]), "nothing would change"
        await client.delete_prefix("/large/")
        done = await here.run("--endpoints", url, "reclaim")
        assert (done.status, done.err) == (0, "")
        await client.put("b", "1")


@pytest.mark.slow
async def test_members_are_done_one_after_the_other(autojump_clock):
    async with open_cluster(3, settings=NodeSettings(quota_bytes=2_200_000)) as cluster:
        await trio.sleep(5)
        network = cluster._network.host("terminal")
        there = ("--endpoints", "http://member0:2379")
        here = Terminal(network)
        for _ in range(20):
            assert (await here.run(*there, "put", "a", VALUE)).status == 0
        await trio.sleep(2)  # until the sizes include them
        async with open_client(there[1], network=network) as client:
            alarm = pb.AlarmRequest(action=1, memberID=7, alarm=pb.NOSPACE)
            path = "/etcdserverpb.Maintenance/Alarm"
            await client.call(path, alarm, pb.AlarmResponse, is_write=True)
        done = await here.run(*there, "reclaim", "-w", "json")
        assert done.status == 0, done
        told = json.loads(done.out)
        assert (told["compacted"], len(told["members"]), told["disarmed"]) == (21, 3, ["7"])
        for number in range(3):
            done = await here.run(
                "--endpoints", f"http://member{number}:2379", "get", "a", "--rev=20"
            )
            assert "has been compacted" in done.err


@pytest.mark.slow
@pytest.mark.parametrize("fate", ["is dead", "is aside", "runs out of reach"])
async def test_only_a_member_that_takes_writes_keeps_its_alarm(fate, autojump_clock, monkeypatch):
    async with open_cluster(3) as cluster:
        await trio.sleep(5)
        network = cluster._network.host("terminal")
        there = ("--endpoints", "http://member0:2379,http://member1:2379")
        async with open_client("http://member0:2379", network=network) as client:
            alarm = pb.AlarmRequest(action=1, memberID=cluster[2].member_id, alarm=pb.NOSPACE)
            path = "/etcdserverpb.Maintenance/Alarm"
            await client.call(path, alarm, pb.AlarmResponse, is_write=True)
        if fate == "is dead":
            await cluster.stop(cluster[2])
        elif fate == "is aside":
            full = Space(0, 300 << 20, 0)
            monkeypatch.setattr(cluster[2].parts.disk_space.meter, "_measure", lambda: (full, full))
        else:

            async def reason(session: Session, endpoint: str) -> str:
                return "no route to host" if "member2" in endpoint else ""

            monkeypatch.setattr(member_endpoints, "unreachable_reason", reason)
        await trio.sleep(65)
        here = Terminal(network)
        done = await here.run(*there, "reclaim")
        stays = fate == "runs out of reach"
        assert ("NOSPACE alarm of member2 is still active" in done.err) == stays
        assert ("run this again when member2 is back" in done.out) != stays
        assert (done.status == 0) == (fate == "is dead")
        assert (await here.run(*there, "put", "a", "1")).status == stays


@pytest.mark.slow
async def test_a_compaction_is_followed_by_a_defragmentation(tmp_path):
    settings = NodeSettings(data_dir=tmp_path, fsync=False)
    async with open_node(settings, listen=["http://127.0.0.1:0"]) as node, node.client() as client:
        for _ in range(40):
            await client.put("a", VALUE)
        await node.parts.backend.flush()
        done = await Terminal(None).run("--endpoints", node.client_urls[0], "reclaim")
        assert done.status == 0
        assert node.parts.rows.engine.size() < 10 * len(VALUE)


def test_etcdctls_abbreviations_keep_their_meaning():
    for short, name in (("r", "role"), ("t", "txn"), ("rec", "reclaim"), ("top", "top")):
        command, _ = find([short])
        assert command is not None
        assert command.path[0] == name


@pytest.mark.slow
async def test_history_may_be_kept(tmp_path):
    async with open_node(listen=["http://127.0.0.1:0"]) as node:
        there = ("--endpoints", node.client_urls[0])
        here = Terminal(None)
        for value in "12":
            await here.run(*there, "put", "a", value)
        assert (await here.run(*there, "reclaim", "--keep-history")).status == 0
        assert (await here.run(*there, "get", "a", "--rev=2")).out == "a\n1\n"
        assert (await here.run(*there, "reclaim", "-w", "table")).status == 4


async def test_without_an_answer_nothing_is_done(autojump_clock):
    done = await Terminal(MemoryNetwork()).run("--endpoints", "http://127.0.0.1:1", "reclaim")
    assert done.status == 2
    assert done.err == "Error: http://127.0.0.1:1 does not answer: connection refused\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("keys", "largest"),
    [
        (("/registry/pods/a", "/registry/pods/b", "/registry/events/a"), b"/registry/pods/"),
        (("key1", "key2", "other1"), b"key"),
        (("user:1", "user:2", "u"), b"user:"),
        (("1", "2"), b""),
    ],
)
async def test_prefixes_are_cut_at_separators(keys: tuple[str, ...], largest: bytes):
    async with open_terminal() as here, here.client() as client, AsyncExitStack() as clients:
        for key in keys:
            await client.put(key, "x" * 200_000)
        session = Session(parse_flags(GLOBAL, []), Console(), (URL,), clients, here.network)
        first, *_, last = (await prefixes.contents_of(session)).lines
    assert first == f'"{largest.decode()}": 2 keys, about 0.4 MiB'
    assert "trioetcd ctl du" in last


@pytest.mark.slow
async def test_a_terminal_is_told_each_step_before_it_begins(monkeypatch, tmp_path):
    call_at, announced = Session.call_at, {}

    async def record(self, endpoint, path, *rest):
        announced[path.rpartition("/")[2]] = self.console.stderr.getvalue().decode()
        return await call_at(self, endpoint, path, *rest)

    monkeypatch.setattr(Session, "call_at", record)
    settings = {"data_dir": tmp_path / "data", "quota_bytes": QUOTA, "fsync": False}
    async with open_terminal(is_terminal=True, **settings) as here, here.client() as client:
        await fill(client, "a")
        done = await here.run("reclaim")
    assert done.status == 0, done
    assert done.err.startswith("checking the members")
    assert announced["Compact"].splitlines()[-1].startswith("compacting ")
    assert announced["Defragment"].splitlines()[-1].startswith("defragmenting ")
