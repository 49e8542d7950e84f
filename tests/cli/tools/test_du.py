"""`ctl du` and `util du` agree with a model of the writes, and with the database's size."""

import json
import random
import re
import socket
import subprocess
import sys
from collections import defaultdict
from contextlib import suppress
from functools import partial

import h11
import pytest
import trio

from tests.cli.ctl.terminal import URL, Terminal, open_terminal, say
from tests.cli.ctl.users import ROOT, enable_users
from tests.client.conftest import SERVERS
from tests.interop.processes import etcd_process
from tests.seams import open_node
from trioetcd import Client, NodeSettings, open_client
from trioetcd.actors.wal.disk import RealDisk, Space
from trioetcd.cli.ctl import member_http
from trioetcd.cli.tools.du import command, measure
from trioetcd.cli.util.main import util
from trioetcd.client import put
from trioetcd.server.api.pages import key_pages
from trioetcd.wire.errors import NoSpace

pytestmark = pytest.mark.slow
FIGURES = ("keys", "live_bytes", "history_revisions", "history_bytes")


@pytest.fixture(params=SERVERS)
async def url(request, tmp_path):
    """A server with a database file, whose quota is 8 MiB."""
    if request.param == "trioetcd":
        settings = NodeSettings(
            data_dir=tmp_path / "data", quota_bytes=8 << 20, bcrypt_cost=4, fsync=False
        )
        async with open_node(settings, listen=["http://127.0.0.1:0"]) as node:
            yield node.client_urls[0]
    else:
        flags = [f"--quota-backend-bytes={8 << 20}", "--bcrypt-cost=4"]
        async with etcd_process(request.param, tmp_path / "data", flags) as etcd:
            yield etcd.client_url


async def du(url: str, *words: str):
    return json.loads(await say(Terminal(None), "--endpoints", url, "du", "-w", "json", *words))


def figures(found) -> dict[str, list[int]]:
    return {one["prefix"]: [one[name] for name in FIGURES] for one in found["prefixes"]}


async def write_randomly(client: Client) -> dict[str, list[int]]:
    """Put and delete keys around a compaction, and return the FIGURES of each prefix in app/."""
    rng = random.Random(1)
    rows = defaultdict[str, list[int | None]](list)  # sizes of values; None for a deletion
    await client.txn(then=[put(f"app/many/{n:03}", "v") for n in range(120)])
    rows |= {f"app/many/{n:03}": [1] for n in range(120)}
    for step in range(260):
        key = rng.choice(["app/hot/key", f"app/{rng.choice(['a/', 'b/c/', ''])}{rng.randrange(9)}"])
        if step == 60:
            await client.compact((await client.put("other", "1")).revision, physical=True)
            rows = defaultdict(
                list, {key: v[-1:] for key, v in rows.items() if v and v[-1] is not None}
            )
        elif "hot" not in key and rng.random() < 0.3 and rows[key] and rows[key][-1] is not None:
            await client.delete(key)
            rows[key].append(None)
        else:
            rows[key].append(size := rng.randrange(300))
            await client.put(key, "x" * size)
    await client.put("app/gone/key", "12345")
    await client.delete("app/gone/key")
    rows["app/gone/key"] = [5, None]
    await client.put("other", "2")
    expected = defaultdict[str, list[int]](lambda: [0] * 4)
    for key, sizes in rows.items():
        sums = expected["/".join(key.split("/")[:-1][:2]) + "/"]
        for at, length in enumerate(sizes, 1):
            column = 0 if at == len(sizes) and length is not None else 2
            sums[column] += 1
            sums[column + 1] += len(key) + (length or 0)
    return expected


async def test_root_and_a_user_with_one_prefix_get_exact_figures(url, monkeypatch):
    monkeypatch.setattr(key_pages, "PAGE_SLICES", 1)  # the hot key spans several pages
    async with open_client(url) as client:
        expected = await write_randomly(client)
        await enable_users(client, {"alice": ["app/"], "bob": ["a/", "b/"]})
    for words in ((ROOT, "app/"), ("--user=alice:secret", "app/"), ("--user=alice:secret",)):
        found = await du(url, *words)
        assert figures(found) == expected
        sizes = [one["live_bytes"] + one["history_bytes"] for one in found["prefixes"]]
        assert sizes == sorted(sizes, reverse=True)
        hot = found["most_rewritten_keys"][0]
        assert (hot["key"], hot["history_revisions"]) == ("app/hot/key", expected["app/hot/"][2])
    done = await Terminal(None).run("--endpoints", url, "--user=bob:secret", "du")
    assert (done.status, done.out) == (1, "")
    assert 'permission denied; give a prefix that this user may read: "a/", "b/"' in done.err


async def test_a_full_database_frees_what_was_predicted(url):
    async with open_client(url) as client:
        with suppress(NoSpace):
            for turn in range(1000):
                prefix = f"live/{turn}" if turn % 3 == 0 else "rewritten"
                await client.txn(then=[put(f"{prefix}/{n}", "x" * 20_000) for n in range(10)])
                await trio.sleep(0.005)
        assert await client.maintenance.alarms()
        await trio.sleep(0.5)  # sizes count what is committed
        found, status = await du(url), await client.maintenance.status()
        assert found["db_size"] == pytest.approx(status.db_size_bytes, rel=0.02)
        total = found["total"]["live_bytes"] + found["total"]["history_bytes"]
        assert 0.7 * status.db_in_use_bytes < total < status.db_in_use_bytes
        await client.compact(status.revision, physical=True)
        await client.maintenance.defragment()
        freed = status.db_size_bytes - (await client.maintenance.status()).db_size_bytes
        predicted = found["compaction_frees"] + found["defragmentation_frees"]
        assert predicted == pytest.approx(freed, rel=0.1)
        assert (await du(url))["compaction_frees"] == 0


async def test_a_small_store_has_the_same_estimate_as_its_only_prefix(url):
    async with open_client(url) as client:
        for turn in range(10):
            await client.put("app/a", turn)
    whole, prefix = await du(url), await du(url, "app/")
    assert whole["compaction_frees"] == prefix["compaction_frees"] > 0


async def test_a_frozen_member_costs_only_the_dial_timeout(monkeypatch):
    monkeypatch.setattr(measure, "PAGE_SECONDS", 3600)
    async with open_node(listen=["http://127.0.0.1:0"]) as node, node.client() as client:
        await client.put("app/a", "1")
        with socket.create_server(("127.0.0.1", 0)) as frozen, trio.fail_after(60):
            urls = f"http://127.0.0.1:{frozen.getsockname()[1]},{node.client_urls[0]}"
            found = await du(urls, "--dial-timeout=1s", "--command-timeout=30s")
    assert figures(found) == {"app/": [1, 6, 0, 0]}


async def test_a_member_whose_http_is_elsewhere_is_not_taken_for_dead(monkeypatch):
    async def no_http(*_):
        raise h11.RemoteProtocolError("illegal request line")

    monkeypatch.setattr(member_http, "get_page", no_http)
    async with open_terminal() as terminal:
        await say(terminal, "put", "app/a", "1")
        done = await terminal.run("du", "-w", "json", f"--endpoints=127.0.0.1:1,{URL},127.0.0.1:2")
    assert (figures(json.loads(done.out)), done.err) == ({"app/": [1, 6, 0, 0]}, "")


async def test_a_long_history_is_unknown_without_a_snapshot(monkeypatch):
    async def unsupported(*args):
        return None

    monkeypatch.setattr(measure._Meter, "from_index", unsupported)
    monkeypatch.setattr(measure, "SMALL_DATABASE_REVISIONS", 0)
    monkeypatch.setattr(measure, "PAGE_KEYS", 3)
    monkeypatch.setattr(RealDisk, "space", lambda self, path: Space(1000, 1 << 30, 0))
    rng = random.Random(2)
    keys = {bytes(rng.choices(b"\0a\xff", k=rng.randrange(1, 7))) for _ in range(120)}
    async with open_terminal() as terminal, terminal.client() as client:
        await client.txn(then=[put(key, "") for key in keys])
        for prefix in (b"", b"a", b"a\xff", b"\xff"):
            word = prefix.decode(errors="surrogateescape")
            found = json.loads(await say(terminal, "du", word, "-w", "json"))
            within = [key for key in keys if key.startswith(prefix)]
            assert [found["total"][name] for name in FIGURES] == [
                len(within),
                len(b"".join(within)),
                None,
                None,
            ]
        assert "TMPDIR has too little free space" in await say(terminal, "du")


async def test_names_cannot_command_a_terminal(monkeypatch):
    monkeypatch.setattr(command, "QUIET_SECONDS", 0)
    async with open_terminal(is_terminal=True) as terminal, terminal.client() as client:
        for _ in range(2):
            await client.put(b"\x1b[2J\n\xff\xe2\x80\xae/key", "1")
        for style in ("simple", "table", "json"):
            done = await terminal.run("du", "-w", style)
            assert done.out.replace("\n", "").isprintable()
            assert "reading 1 keys: 0 %" in done.err
        assert (await say(terminal, "du")).count("\\x1b[2J\\n\\xff\\u202e/") == 3
        for words in (["--separator="], ["a", "b"], ["--depth=-1"], ["-w", "fields"]):
            assert (await terminal.run("du", *words)).status != 0


@pytest.mark.parametrize("kind", SERVERS)
async def test_files_give_the_figures_of_the_running_member(kind, tmp_path, capsys):
    data, file = tmp_path / "data", tmp_path / "snapshot.db"

    async def run(*words: object):
        capsys.readouterr()
        status = await trio.to_thread.run_sync(
            partial(util, ["du", "-w", "json", *map(str, words)])
        )
        return status, capsys.readouterr()

    if kind == "trioetcd":
        server = open_node(NodeSettings(data_dir=data, fsync=False), listen=["http://127.0.0.1:0"])
    else:
        server = etcd_process(kind, data, [])
    async with server as running:
        url = running.client_urls[0] if kind == "trioetcd" else running.client_url
        async with open_client(url) as client:
            expected = await write_randomly(client)
            await client.maintenance.save_snapshot(file)
        assert "stop the member first" in (await run(data))[1].err
    for words in ((file,), (data,), ("--data-dir", data)):
        status, said = await run(*words, "app/")
        found = json.loads(said.out)
        assert (status, figures(found)) == (0, expected)
        assert found["total"]["live_bytes"] < found["db_size_in_use"] <= found["db_size"]
    file.write_bytes(file.read_bytes()[:9000])
    for path, words in (
        (file, "is damaged"),
        (tmp_path / "none", "no such file"),
        (tmp_path, "not a data directory"),
    ):
        status, said = await run(path)
        assert (status, words in said.err) == (1, True), said


async def test_sizes_have_the_units_of_doctor_and_the_page():
    async with open_terminal() as terminal, terminal.client() as client:
        await client.put("a/1", "x" * (5 << 18))
        await client.put("b/1", "x" * 20_480)
        for command_line in (["du"], ["top", "--once"]):
            assert not re.search(r"\d [kMG]B", await say(terminal, *command_line))
        assert re.search(r"1\.3 MiB .* a/\n.* 20 KiB .* b/\n", await say(terminal, "du"))


def test_no_command_imports_sqlite_before_it_needs_it():
    program = (
        "import sys; sys.modules['_sqlite3'] = None; from trioetcd.cli.main import main; "
        "sys.exit(main(['ctl', 'completion', 'bash'], 'trioetcd'))"  # it imports every command
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (0, "")
    assert "doctor" in done.stdout


async def test_without_sqlite_the_live_keys_of_etcd_are_measured(monkeypatch, tmp_path, capsys):
    async def unsupported(*_):
        return None

    monkeypatch.setattr(measure._Meter, "from_index", unsupported)
    monkeypatch.setitem(sys.modules, "sqlite3", None)
    async with open_terminal() as terminal, terminal.client() as client:
        await client.put("a/1", "x")
        found = json.loads(await say(terminal, "du", "-w", "json"))
        await client.maintenance.save_snapshot(tmp_path / "db")
    assert found["total"]["keys"] == 1
    assert "without the module sqlite3" in found["history_unknown"]
    assert await trio.to_thread.run_sync(util, ["du", str(tmp_path / "db")]) == 1
    assert "without the module sqlite3" in capsys.readouterr().err
