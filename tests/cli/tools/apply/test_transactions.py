"""Plans that exceed --max-txn-ops are written all or nothing, by trioetcd and by Go's etcd."""

import json
from contextlib import asynccontextmanager
from functools import partial
from itertools import batched

import pytest

from tests.cli.ctl.terminal import Terminal
from tests.cli.ctl.users import enable_users
from tests.client.conftest import SERVERS, open_server
from trioetcd import open_client
from trioetcd.cli.tools.apply import execution
from trioetcd.client import put
from trioetcd.wire.pb import etcdserverpb

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("kind", SERVERS)]
USER = "--user=team:secret"


@asynccontextmanager
async def opened(kind, folder):
    """Yields a function that applies keys under `n/`, a client, and the server's URL."""

    async def apply(keys, *flags):
        text = json.dumps({"prefix": "n/", "keys": keys}).encode()
        words = ["apply", "-", "--yes", "--endpoints", url, "--command-timeout=60s", *flags]
        return await Terminal(None).run(*words, stdin=text)

    async with open_server(kind, folder) as url, open_client(url) as client:
        yield apply, client, url


def numbered(numbers, value="new"):
    return {f"{number:04}": value for number in numbers}


async def stored(client):
    return {kv.key.decode()[2:]: kv.value.decode() for kv in await client.get_prefix("n/")}


async def revision(client):
    return (await client.range("n/", "")).revision


def before_the_write(monkeypatch, action):
    carry_out = execution.carry_out

    async def later(*arguments):
        await action()
        await carry_out(*arguments)

    monkeypatch.setattr(execution, "carry_out", later)


async def test_thousands_of_keys_change_in_one_revision(kind, tmp_path):
    async with opened(kind, tmp_path) as (apply, client, _):
        for keys in (numbered(range(129), "old"), numbered(range(64, 5000)), {}):
            before = await revision(client)
            done = await apply(keys, "--prune")
            assert (done.status, done.err) == (0, "")
            assert (await stored(client), await revision(client)) == (keys, before + 1)


async def test_any_change_of_a_planned_key_stops_all_writes(kind, tmp_path, monkeypatch):
    """The plan updates the keys from 0 to 99, deletes those to 199, and creates those to 299."""
    wanted, pending, seen = numbered([*range(100), *range(200, 300)]), [], []

    async def interfere():
        await pending.pop()()
        seen.append((await stored(client), await revision(client)))

    before_the_write(monkeypatch, interfere)
    async with opened(kind, tmp_path) as (apply, client, _):
        rewrite = partial(client.put, value="old")
        attach = partial(rewrite, lease_id=(await client.grant_lease(600))[0])
        for number, write in (
            *((number, client.delete) for number in (0, 63, 150)),
            *((number, rewrite) for number in (0, 8, 199, 200, 299)),
            *((number, attach) for number in (77, 128, 250)),
        ):
            pending.append(partial(write, f"n/{number:04}"))
            await client.delete_prefix("n/")
            for some in batched(numbered(range(200)), 100, strict=True):
                await client.txn(then=[put(f"n/{name}", "old") for name in some])
            done = await apply(wanted, "--prune")
            assert (done.status, "nothing was changed: the cluster has" in done.err) == (1, True)
            assert (await stored(client), await revision(client)) == seen.pop()


async def test_busy_keys_between_the_planned_ones_do_not_matter(kind, tmp_path, monkeypatch):
    theirs = {f"{number:04}/busy": "theirs" for number in range(0, 300, 3)}

    async def interfere():
        await client.txn(then=[put(f"n/{name}", "theirs") for name in theirs])

    before_the_write(monkeypatch, interfere)
    async with opened(kind, tmp_path) as (apply, client, _):
        for value in ("old", "new"):
            assert (await apply(numbered(range(300), value))).status == 0
            assert await stored(client) == numbered(range(300), value) | theirs


async def test_a_user_needs_permissions_for_exactly_the_planned_keys(kind, tmp_path):
    keys = numbered(range(140))
    async with opened(kind, tmp_path) as (apply, client, url):
        await enable_users(client, {"team": []})
        async with open_client(url, user="root", password="secret") as root:
            for name in keys:
                access = "read" if name == "0133" else "readwrite"
                await root.auth.grant("team", key=f"n/{name}", access=access)
            done = await apply(keys, USER)
            assert (done.status, "permission denied" in done.err) == (1, True)
            done = await apply(keys, USER, "--dry-run")
            assert (done.status, "would be refused" in done.err) == (0, True)
            assert await stored(root) == {}
            await root.auth.grant("team", key="n/0133", access="readwrite")
            assert (await apply(keys, USER)).status == 0
            assert await stored(root) == keys


async def test_a_plan_is_refused_if_it_is_too_large_or_the_store_is_full(kind, tmp_path):
    async with opened(kind, tmp_path) as (apply, client, _):
        before = await revision(client)
        for length in (800, 1500):  # the larger request also exceeds the limit of gRPC
            done = await apply({"x" * length: numbered(range(1000))})
            assert (done.status, "exceeds --max-request-bytes" in done.err) == (1, True)
        alarm = etcdserverpb.AlarmRequest(action="ACTIVATE", memberID=1, alarm="NOSPACE")
        await client.call("/etcdserverpb.Maintenance/Alarm", alarm, etcdserverpb.AlarmResponse)
        done = await apply(numbered(range(300)))
        assert (done.status, "space exceeded" in done.err) == (1, True)
        assert await revision(client) == before
