"""What `start` has begun outlasts refused logins, and a started presence outlasts an outage."""

from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from math import inf
from types import SimpleNamespace

import pytest
import trio

from tests.client.conftest import Outlet, cut_off
from tests.seams import open_client, open_node
from trioetcd import NodeSettings, errors
from trioetcd.actors.kernel import InlineExecutor
from trioetcd.server.node.embedded_node import INSIDE, serve_clients
from trioetcd.wire.net.memory_network import MemoryNetwork

pytestmark = pytest.mark.filterwarnings("ignore:cannot register the presence")


@dataclass(frozen=True)
class Config:
    limit: int = 0


@asynccontextmanager
async def site():
    """A client whose password function reads `secret`.  `rotate` also breaks its connection."""
    network, it = MemoryNetwork(), SimpleNamespace(secret={"password": "first"}, logins=0)

    def password():
        it.logins += 1
        return it.secret["password"]

    async def rotate():
        await it.root.auth.change_password("site", "second")
        await outlet.unplug()
        await outlet.plug(served)

    async with (
        open_node(
            NodeSettings(bcrypt_cost=4, root_password="r"), password_worker=InlineExecutor()
        ) as node,
        node.client(user="root", password="r") as it.root,
        Outlet() as outlet,
        open_client(INSIDE, network=network, user="site", password=password) as it.client,
    ):
        await it.root.auth.add_user("site", "first")
        await it.root.auth.add_role("site")
        await it.root.auth.grant("site", prefix="site/", access="readwrite")
        await it.root.auth.grant_role("site", "site")
        await it.root.put("site/config/limit", 1)
        await outlet.plug(served := partial(serve_clients, node, INSIDE, network=network))
        it.rotate = rotate
        yield it


@pytest.mark.slow
@pytest.mark.parametrize("function", ["has the old password", "raises"])
async def test_they_continue_after_a_refused_login(autojump_clock, caplog, function):
    async def note(new):
        seen.append(new.limit)

    async with site() as it:
        config = await it.client.settings("site/config/", Config).start()
        cache = await it.client.cache("site/config/").start()
        presence = await it.client.presence("site/up/1", ttl=30).start()
        seen = []
        config.on_change(note)
        if function == "raises":
            it.secret.clear()
        await it.rotate()
        await it.root.put("site/config/limit", 7)
        await trio.sleep(100)
        assert (config.current.limit, cache.text("site/config/limit")) == (1, "1")
        assert min(config.staleness, cache.staleness) > 90
        assert caplog.text.count("is stale, and keeps trying") == 2
        assert not presence.is_there
        assert it.logins < 80
        it.secret["password"] = "second"
        await trio.sleep(12)
        assert (seen, cache.text("site/config/limit"), config.staleness) == ([7], "7", 0)
        assert presence.is_there
        assert presence.error is None


@pytest.mark.slow
async def test_reads_raise_from_a_denial_until_a_retry_succeeds(autojump_clock):
    async with site() as it:
        config = await it.client.settings("site/config/", Config).start()
        changes = config.changes()
        await it.root.auth.revoke_role("site", "site")
        it.secret["password"] = "second"
        await it.rotate()
        await trio.sleep(30)
        with pytest.raises(errors.PermissionDenied):
            _ = config.current
        assert config.staleness > 20
        with trio.move_on_after(1):
            await anext(changes)
        await it.root.put("site/config/limit", 7)
        await it.root.auth.grant_role("site", "site")
        assert await anext(changes) == config.current == Config(7)


async def test_a_block_and_the_first_contact_raise_a_refused_login(autojump_clock):
    async def wait_in_block():
        async with it.client.settings("site/config/", Config):
            await it.rotate()
            await trio.sleep(100)

    async with site() as it:
        with pytest.raises(errors.AuthFailed):
            await wait_in_block()
        with pytest.raises(errors.AuthFailed):
            await it.client.cache("site/", wait=inf).start()
        with pytest.raises(errors.AuthFailed):
            await it.client.presence("site/up/1", wait=inf).start()


@pytest.mark.slow
async def test_a_patient_presence_starts_in_an_outage_and_registers_later(autojump_clock, caplog):
    async with cut_off() as (direct, client, served):
        with trio.fail_after(15):
            presence = await client.presence("web/1", "here", wait=inf).start()
        assert not presence.is_there
        assert "waiting for the cluster in the background" in caplog.text
        await trio.sleep(100)
        async with served():
            await presence.wait_there()
            assert await direct.text("web/1") == "here"
            assert len(await direct.leases()) == 1


async def test_a_patient_presence_is_there_when_it_has_started_without_an_outage(
    autojump_clock, caplog
):
    async with open_node() as node, node.client() as client:
        assert (await client.presence("web/1", wait=inf).start()).is_there
    assert "waiting" not in caplog.text


@pytest.mark.slow
async def test_a_block_and_a_limited_wait_do_not_begin_in_an_outage(autojump_clock):
    async with cut_off() as (_, client, _):
        with trio.move_on_after(100):
            async with client.presence("web/1", wait=inf):
                pytest.fail("the block has begun")
        with pytest.raises(errors.NoAnswer):
            await client.presence("web/1", wait=30).start()
