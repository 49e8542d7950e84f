"""Settings can wait for the cluster, and can start from a fallback while a key is invalid."""

import asyncio
from dataclasses import dataclass
from math import inf

import pytest
import trio

from tests.client.conftest import Outlet, cut_off
from trioetcd import NodeSettings, aio, errors, open_node
from trioetcd.testing import serve


@dataclass(frozen=True)
class Config:
    limit: int


async def test_the_fallback_is_used_only_until_the_keys_are_valid(client, caplog):
    async with client.settings("app/", Config, fallback=Config(1)) as config:
        assert config.current == Config(1)
        assert f"fallback settings: {config.error}" in caplog.text
        changes = config.changes()
        await client.put("app/limit", 2)
        assert (await anext(changes), config.error) == (Config(2), None)
        async with client.settings("app/", Config, fallback=Config(1)) as later:
            assert later.current == Config(2)
        await config.wait_revision((await client.put("app/limit", "many")).revision)
        assert config.current == Config(2)


@pytest.mark.slow
@pytest.mark.parametrize("seconds_per_call", [None, 0.5])
async def test_settings_wait_for_the_cluster(autojump_clock, caplog, seconds_per_call):
    async with cut_off() as (direct, client, served), Outlet() as outlet:
        await direct.put("app/limit", 2)

        async def serve_later():
            await trio.sleep(30)
            await outlet.plug(served)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(serve_later)
            limited = client.with_timeout(seconds_per_call)
            async with limited.settings("app/", Config, wait=inf) as config:
                assert config.current == Config(2)
    assert caplog.text.count("waiting for the cluster") == 1


@pytest.mark.parametrize(("wait", "least", "most"), [(0, 0, 10), (0.5, 0.5, 0.5), (20, 20, 20)])
async def test_the_wait_ends_with_an_error_despite_a_fallback(autojump_clock, wait, least, most):
    async with cut_off() as (_, client, _):
        start = trio.current_time()
        with pytest.raises(errors.NoAnswer):
            await client.settings("app/", Config, wait=wait, fallback=Config(1)).__aenter__()
        assert least <= round(trio.current_time() - start, 3) <= most


async def test_mistakes_are_reported_without_waiting():
    async with open_node(NodeSettings(bcrypt_cost=4)) as node, node.client() as client:
        with pytest.raises(TypeError, match="instance of Config"):
            await client.settings("app/", Config, fallback=Config).__aenter__()
        with pytest.raises(ValueError, match="number of seconds"):
            await client.settings("app/", Config, wait=True).__aenter__()
        await client.auth.add_user("root", "secret")
        await client.auth.grant_role("root", "root")
        await client.auth.enable()
        async with node.client(user="root", password="wrong") as stranger:
            with pytest.raises(errors.AuthFailed):
                await stranger.settings("app/", Config, wait=inf).__aenter__()


@pytest.mark.slow
def test_the_other_clients_have_the_options():
    options = {"wait": inf, "fallback": Config(1)}

    async def read(url):
        async with aio.open_client(url) as client, client.settings("a/", Config, **options) as one:
            return one.current

    with serve() as server, server.client.settings("a/", Config, **options) as config:
        assert config.current == asyncio.run(read(server.url)) == Config(1)
