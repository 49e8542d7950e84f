"""`ctl history --who` and `--from`: when and by whom a key was changed."""

from __future__ import annotations

import json
import time
from contextlib import AsyncExitStack
from datetime import datetime

import pytest
import trio

from tests.cli.ctl.terminal import URL, Terminal, open_terminal, say
from tests.cli.ctl.users import ROOT, enable_users
from tests.client.conftest import SERVERS, open_server
from trioetcd import NodeSettings, open_client, open_node
from trioetcd.cli.console import Console
from trioetcd.cli.ctl.attribution import EXPIRED, EXPIRED_OR_HIDDEN, HIDDEN, NO_AUTH
from trioetcd.cli.ctl.flags import GLOBAL
from trioetcd.cli.ctl.member_http import UserPages
from trioetcd.cli.ctl.session import Session
from trioetcd.cli.pflag import parse_flags
from trioetcd.client import key, put
from trioetcd.server.api.pages.endpoints import Pages
from trioetcd.wire.errors import PermissionDenied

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


async def test_an_earlier_release_is_named_as_the_reason(monkeypatch):
    add = Pages.add
    monkeypatch.setattr(
        Pages, "add", lambda self, path, page: "changes" in path or add(self, path, page)
    )
    async with open_terminal() as terminal:
        await say(terminal, "put", "k", "1")
        line, _, reason = (await say(terminal, "history", "k", "--who")).splitlines()
    assert line.split() == ["2", "(unknown)", "(unknown)", "version", "1", "1"]
    assert "runs trioetcd 0.7 or older" in reason


async def test_the_archive_knows_what_a_restart_and_a_compaction_have_lost(tmp_path):
    archive, terminal = str(tmp_path / "archive"), Terminal(None)
    settings = NodeSettings(
        data_dir=tmp_path / "data", backup_to=archive, bcrypt_cost=4, fsync=False
    )

    async def archived(revision: int) -> None:
        while not any((tmp_path / "archive").glob(f"*/*-r{revision}-*")):  # noqa: ASYNC110
            await trio.sleep(0.05)

    async with open_node(settings, listen=["http://127.0.0.1:0"]) as node, node.client() as client:
        there = f"--endpoints={node.client_urls[0]}"
        await archived(1)
        await enable_users(client, {"alice": ["app/"]})
        await say(terminal, there, ALICE, "put", "app/k", "1")
        await say(terminal, there, ROOT, "del", "app/k")
        await say(terminal, there, ROOT, "put", "app/k", "2")
        before = await who(terminal, there, ROOT)
        await say(terminal, there, ROOT, "compaction", "4", "--physical")
        await archived(4)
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
