"""`ctl history`: what it transfers, and when and by whom a key was changed."""

import json
import random
import time
from contextlib import AsyncExitStack
from datetime import datetime

import pytest
import trio

from tests.cli.ctl.terminal import URL, Terminal, open_terminal, say
from tests.cli.ctl.users import ROOT, enable_users
from tests.cli.tools.archive_files import archived
from tests.cli.used_store.meter import Meter
from tests.client.conftest import SERVERS, open_server
from tests.polling import until
from tests.seams import open_client
from tests.wire.ca_files import Authority
from trioetcd import NodeSettings, open_node
from trioetcd.cli.console import Console
from trioetcd.cli.ctl import key_history, replay
from trioetcd.cli.ctl.flags import GLOBAL
from trioetcd.cli.ctl.member_http import UserPages
from trioetcd.cli.ctl.session import Session
from trioetcd.cli.pflag import parse_flags
from trioetcd.cli.tools.attribution import EXPIRED, EXPIRED_OR_HIDDEN, HIDDEN, NO_AUTH
from trioetcd.client import key, put
from trioetcd.client.watch import Watch
from trioetcd.wire.errors import PermissionDenied
from trioetcd.wire.net.network import RealNetwork
from trioetcd.wire.support.portability import os_files
from trioetcd.wire.tls.factory import TLSSettings

pytestmark = pytest.mark.slow
ALICE, ODD = "--user=alice:secret", "b ob\x1b[2J\n"


async def who(terminal: Terminal, *words: str):
    return json.loads(await say(terminal, "history", "app/k", "--who", "-w", "json", *words))


def authors(changes) -> list[tuple[str, bool | None]]:
    return [(one["user"] or one["user_unknown"], one["lease_ended"]) for one in changes]


def seconds(change) -> float:
    return datetime.fromisoformat(change["time"]).timestamp()


async def test_root_sees_all_authors_and_a_user_only_their_own_name(autojump_clock):
    async with open_terminal() as terminal, terminal.client() as client:
        await client.put("app/k", "0")
        await enable_users(client, {"alice": ["app/"], ODD: ["app/"], "eve": ["other/"]})
        async with (
            open_client(URL, network=terminal.network, user="alice", password="secret") as alice,
            open_client(URL, network=terminal.network, user=ODD, password="secret") as bob,
        ):
            lease, _ = await alice.grant_lease(60)
            await alice.put("app/k", "1", lease_id=lease)
            with pytest.raises(PermissionDenied):
                await bob.put("forbidden", "")
            await alice.revoke_lease(lease)
            await bob.txn(when=[key("app/k").version == 0], then=[put("app/k", "2")])
            await alice.delete("app/k")
            lease, _ = await bob.grant_lease(5)
            await bob.put("app/k", "3", lease_id=lease)
            await trio.sleep(10)
        users = [NO_AUTH, "alice", "alice", ODD, "alice", ODD, EXPIRED]
        causes = [False, False, True, False, False, False, True]
        assert authors(await who(terminal, ROOT)) == list(zip(users, causes, strict=True))
        users = [NO_AUTH, "alice", "alice", HIDDEN, "alice", HIDDEN, EXPIRED_OR_HIDDEN]
        assert authors(await who(terminal, ALICE)) == list(zip(users, causes, strict=True))
        text = await say(terminal, ROOT, "history", "app/k", "--who")
        assert text.count('  "b ob\\x1b[2J\\n"  version 1') == 2
        assert f"deleted because lease {lease:x} ended\n" in text
        assert f"user unknown: {EXPIRED} (revision 8)\n" in text
        assert (
            await say(terminal, ROOT, "history", "app/k", "--limit=1")
        ) == "         8  deleted\n"

        await say(terminal, ROOT, "put", "app/k", "4")
        await say(terminal, ROOT, "auth", "disable")
        await client.put("app/k", "5")
        assert authors(await who(terminal, "--limit=2")) == [("root", False), (NO_AUTH, False)]


@pytest.mark.parametrize("target", ["changes?key=61&first=1&last=9", "usage?key=61&end=62"])
async def test_the_endpoints_need_the_permission_to_read(target):
    async with open_terminal() as terminal, terminal.client() as client, AsyncExitStack() as stack:
        await enable_users(client, {"alice": ["a"], "eve": ["e"]})
        for flags, status in (([], 403), (["--user=eve:secret"], 403), ([ALICE], 200)):
            session = Session(
                parse_flags(GLOBAL, flags), Console(), (URL,), stack, terminal.network
            )
            assert (await UserPages(session, URL).fetch(f"/debug/{target}")).status == status
        assert (await UserPages(session, URL).fetch(f"/debug/{target}z")).status == 400


@pytest.mark.parametrize("kind", SERVERS)
async def test_a_user_with_one_prefix_sees_a_deleted_key_on_any_server(kind, tmp_path):
    async with open_server(kind, tmp_path) as url, open_client(url) as client:
        began = time.time()
        await client.put("app/k", "1")
        await client.delete("app/k")
        await client.put("other", "1")
        await enable_users(client, {"alice": ["app/"]})
        changes = await who(Terminal(None), "--endpoints", url, ALICE)
    assert [one["type"] for one in changes] == ["PUT", "DELETE"]
    for one in changes:
        if kind == "trioetcd":
            assert began - 1.01 <= seconds(one) <= time.time()
        else:
            assert (one["time"], one["user"], one["lease_ended"]) == (None, None, None)
            assert "is etcd" in one["time_unknown"]


async def test_the_archive_knows_what_a_restart_and_a_compaction_have_lost(tmp_path):
    archive, terminal = str(tmp_path / "archive"), Terminal(None)
    settings = NodeSettings(
        data_dir=tmp_path / "data", backup_to=archive, bcrypt_cost=4, fsync=False
    )

    async with open_node(settings, listen=["http://127.0.0.1:0"]) as node, node.client() as client:
        there = f"--endpoints={node.client_urls[0]}"
        await archived(tmp_path / "archive", 1)
        await enable_users(client, {"alice": ["app/"]})
        await say(terminal, there, ALICE, "put", "app/k", "1")
        await say(terminal, there, ROOT, "del", "app/k")
        await say(terminal, there, ROOT, "put", "app/k", "2")
        before = await who(terminal, there, ROOT)
        await say(terminal, there, ROOT, "compaction", "4", "--physical")
        await archived(tmp_path / "archive", 4)
    async with open_node(settings, listen=["http://127.0.0.1:0"]) as node:
        there = f"--endpoints={node.client_urls[0]}"
        await say(terminal, there, ALICE, "put", "app/k", "3")
        old, new = await who(terminal, there, ROOT)
        assert (old["time"], old["user"], new["user"]) == (None, None, "alice")
        assert "record begins at" in old["user_unknown"]
        assert await who(terminal, there, ROOT, "--from", archive) == [*before, new]
        names = [name for name, _ in authors(await who(terminal, there, ALICE, "--from", archive))]
        assert names == ["alice", HIDDEN, HIDDEN, "alice"]
        assert (
            await who(terminal, there, ROOT, "--from", archive, "--to-rev=3", "--limit=1")
            == before[1:2]
        )


async def test_a_system_without_databases_refuses_to_read_an_archive(tmp_path, monkeypatch):
    settings = NodeSettings(backup_to=str(tmp_path))
    async with open_node(settings, listen=["http://127.0.0.1:0"]) as node:
        flags = f"--endpoints={node.client_urls[0]}", f"--from={tmp_path}"

        async def is_archived() -> bool:
            return (await Terminal(None).run("history", "k", *flags)).status == 0

        await until(is_archived)
        monkeypatch.setattr(os_files, "CAN_STORE_DATABASES", False)
        for line in ("history k", "undo k --to=1 --dry-run"):
            done = await Terminal(None).run(*line.split(), *flags)
            assert (done.status, done.out) == (1, "")
            assert "a backup is not supported on Windows" in done.err


async def test_the_user_of_the_flag_counts_and_not_that_of_the_certificate(tmp_path):
    authority = Authority(tmp_path)
    pair = authority.issue("server")
    tls = TLSSettings(
        cert_file=pair.cert_file,
        key_file=pair.key_file,
        trusted_ca_file=authority.ca_file,
        client_cert_auth=True,
    )
    settings, terminal = NodeSettings(bcrypt_cost=4, client_cert_auth=True), Terminal(None)
    async with open_node(settings, listen=["https://127.0.0.1:0"], tls=tls) as node:

        async def names(certified: str, *flags: str) -> list[str]:
            own = authority.issue(certified, common_name=certified)
            flags += (f"--cacert={authority.ca_file}", f"--endpoints={node.client_urls[0]}")
            found = await who(terminal, f"--cert={own.cert_file}", f"--key={own.key_file}", *flags)
            return [name for name, _ in authors(found)]

        async with node.client() as client:
            await client.put("app/k", "0")
            assert await names("alice", ROOT) == [NO_AUTH]
            await enable_users(client, {"alice": ["app/"], "bob": ["app/"]})
        async with node.client(user="bob", password="secret") as bob:
            await bob.put("app/k", "1")
        assert await names("alice", ROOT) == await names("root") == [NO_AUTH, "bob"]
        assert await names("root", ALICE) == await names("alice") == [NO_AUTH, HIDDEN]


@pytest.mark.parametrize("kind", SERVERS)
async def test_only_the_requested_versions_are_transferred(kind, tmp_path):
    async with open_server(kind, tmp_path) as url, open_client(url) as client:
        for number in range(60):
            await client.txn(then=[put(name, "v" * 5000) for name in ("hot", "was-hot")])
            if number == 0:
                await client.put("gone", "1")
                await client.delete("gone")
        await client.delete("was-hot")
        for _ in range(200):
            await client.put("other", "v" * 1000)
        meter = Meter(RealNetwork(), url)
        for line, versions in {
            "history gone": ["version 1", "deleted"],
            "history mistyped": [],
            "history hot --limit 1": ["version 60"],
            "history was-hot --limit 2": ["version 60", "deleted"],
        }.items():
            lines = (await say(Terminal(meter), *line.split())).splitlines()
            assert [one.split("  ")[-2 if "version" in one else -1] for one in lines] == versions
            assert (await meter.read()).bytes < 15_000, line
        assert '"gone"' in await say(Terminal(meter), "export", "gone", "--since=1")
        assert (await meter.read()).bytes < 15_000
        assert await say(Terminal(meter), "diff", "", "100", "now") == "~ other\n  written again\n"
        assert (await meter.read()).bytes < 5000


@pytest.mark.parametrize("is_reliable", [False, True])
@pytest.mark.parametrize("seed", range(3))
async def test_a_limit_gives_the_newest_versions(seed, is_reliable, monkeypatch, autojump_clock):
    async def has_reliable_watches(_):
        return is_reliable

    monkeypatch.setattr(replay, "has_reliable_watches", has_reliable_watches)
    monkeypatch.setattr(key_history, "SINGLE_READS", 2)
    rng, revisions = random.Random(seed), []
    async with open_terminal() as terminal, terminal.client() as client:
        for _ in range(4):
            for _ in range(rng.randrange(1, 6)):
                revisions.append((await client.put("k", "v")).revision)
            await client.delete("k")
            revisions.append(revisions[-1] + 1)
            for _ in range(rng.choice([0, 1, 30])):
                await client.put("other", "v")
        revisions += [(await client.put("k", "v")).revision for _ in range(seed * 2)]

        async def shown(*flags: str) -> list[int]:
            found = json.loads(await say(terminal, "history", "k", "-w", "json", *flags))
            return [one["revision"] for one in found]

        for compacted in (0, revisions[-1] // 3, revisions[-2]):
            if compacted:
                await client.compact(compacted, physical=True)
                kept = await client.get("k", revision=compacted)
                later = [one for one in revisions if one > compacted]
                revisions = [kept.mod_revision, *later] if kept else later
            assert await shown() == revisions
            for limit in (1, 2, 3, 5, 9, 100):
                assert await shown(f"--limit={limit}") == revisions[-limit:]
                first, last = sorted(rng.choices(revisions, k=2))
                within = await shown(f"--limit={limit}", f"--from-rev={first}", f"--to-rev={last}")
                assert within == [one for one in revisions if first <= one <= last][-limit:]


@pytest.mark.parametrize("limit", ["0", "5"])
async def test_the_version_that_a_compaction_has_kept_obeys_the_first_revision(limit):
    async with open_terminal() as terminal, terminal.client() as client:
        kept = (await client.put("k", "old")).revision
        for _ in range(3):
            compacted = (await client.put("other", "v")).revision
        await client.compact(compacted, physical=True)
        later = (await client.put("k", "new")).revision

        for first, expected in (
            (kept - 1, [kept, later]),
            (kept, [kept, later]),
            (kept + 1, [later]),
        ):
            flags = f"--from-rev={first}", f"--limit={limit}", "-w", "json"
            found = json.loads(await say(terminal, "history", "k", *flags))
            assert [one["revision"] for one in found] == expected


@pytest.mark.parametrize("line", ["history k --from-rev=3", "export k --since=2"])
async def test_a_quiet_watch_that_lacks_changes_is_not_taken_for_complete(
    line, monkeypatch, autojump_clock
):
    async def has_reliable_watches(_):
        return False

    async def late(watch):
        await trio.sleep_until(due)
        return await next_batch(watch)

    async with open_terminal() as terminal, terminal.client() as client:
        await client.put("k", "1")
        await client.delete("k")
        await client.put("other", "1")
        expected = await say(terminal, *line.split())
        next_batch, due = Watch.__anext__, trio.current_time() + 20
        monkeypatch.setattr(replay, "has_reliable_watches", has_reliable_watches)
        monkeypatch.setattr(Watch, "__anext__", late)
        done = await terminal.run(*line.split())
    assert done.out == expected
    assert ("reading the history: " in done.err) == line.startswith("history")
