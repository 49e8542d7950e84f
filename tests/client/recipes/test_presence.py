"""A key that is there as long as a program is, whatever happens to servers, leases and the key."""

from contextlib import asynccontextmanager

import pytest
import trio

from tests.client.conftest import Outlet, cut_off, open_server, restored_store
from tests.seams import open_client, open_node
from trioetcd import errors
from trioetcd.actors.kernel import InlineExecutor
from trioetcd.client import key, op
from trioetcd.wire.net.memory_network import MemoryNetwork
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.tasks import background_tasks

WEB = "services/web/1"


async def becomes(client, value, name=WEB) -> None:
    """Wait until the key has this value."""
    with trio.fail_after(100):
        async with client.cache(name) as cache:
            while cache.text(name, "(gone)") != value:
                await anext(cache.changes())


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["trioetcd", "3.5"])
async def test_it_is_there_while_the_block_runs(kind, tmp_path):
    async with open_server(kind, tmp_path) as url, open_client(url) as client:
        async with client.presence(WEB, "a:1", ttl=5) as presence:
            found = await client.get(WEB)
            assert (found.text, presence.is_there) == ("a:1", True)
            assert (await client.time_to_live(found.lease_id)).granted == 5
            await presence.update("a:2")
            assert await client.text(WEB) == "a:2"
            await client.revoke_lease(found.lease_id)
            await becomes(client, "a:2")
            await client.delete(WEB)
            await becomes(client, "a:2")
        assert await client.get(WEB) is None
        assert await client.leases() == []


@pytest.mark.slow
@pytest.mark.parametrize("seconds", [1, 9, 30, 1000])
async def test_an_outage_of_any_length_is_survived(seconds, autojump_clock):
    async with cut_off() as (direct, client, served), Outlet() as outlet:
        await outlet.plug(served)
        async with client.presence(WEB, "a:1", ttl=10) as presence:
            await outlet.unplug()
            await trio.sleep(seconds)
            assert (await direct.get(WEB) is None) == (seconds > 10)
            with trio.move_on_after(5) as waiting:
                await presence.update("a:2")  # it is not forgotten
            assert waiting.cancelled_caught
            await outlet.plug(served)
            await becomes(direct, "a:2")
            await presence.wait_there()
            assert len(await direct.leases()) == 1
        assert await direct.leases() == []


@pytest.mark.slow
async def test_a_short_outage_does_not_take_the_key_away(autojump_clock):
    async with cut_off() as (direct, client, served), Outlet() as outlet:
        await outlet.plug(served)
        async with client.presence(WEB, "a:1", ttl=10):
            before = await direct.get(WEB)
            await outlet.unplug()
            await trio.sleep(3)
            await outlet.plug(served)
            await trio.sleep(20)
            assert await direct.get(WEB) == before


@asynccontextmanager
async def outage_that_the_lease_survives(direct, outlet):
    """As when the cluster itself is down: the client gives its lease up, and the store keeps it."""
    lease_id = (await direct.get(WEB)).lease_id

    async def renew():
        while True:
            await direct.keep_alive_once(lease_id)
            await trio.sleep(1)

    async with background_tasks(renew):
        await outlet.unplug()
        yield


@pytest.mark.slow
@pytest.mark.parametrize("seconds", [9.5, 12, 60])
async def test_the_key_moves_to_the_new_lease_without_being_deleted(seconds, autojump_clock):
    async with cut_off() as (direct, client, served), Outlet() as outlet:
        await outlet.plug(served)
        async with client.presence(WEB, "a:1", ttl=10) as presence:
            for _ in range(2):
                before = await direct.get(WEB)
                async with outage_that_the_lease_survives(direct, outlet):
                    await trio.sleep(seconds)
                    assert not presence.is_there
                await outlet.plug(served)
                await presence.wait_there()
                await trio.sleep(1)
                after = await direct.get(WEB)
                assert after.create_revision == before.create_revision
                assert await direct.leases() == [after.lease_id] != [before.lease_id]
        assert (await direct.get(WEB), await direct.leases()) == (None, [])


@pytest.mark.slow
@pytest.mark.parametrize("is_server_back", [False, True])
async def test_leaving_deletes_a_key_that_has_not_moved_yet(is_server_back, autojump_clock):
    async with cut_off() as (direct, client, served), Outlet() as outlet:
        await outlet.plug(served)
        async with client.presence(WEB, "a:1", ttl=100):
            async with outage_that_the_lease_survives(direct, outlet):
                await trio.sleep(120)
            if is_server_back:
                await outlet.plug(served)
        if not is_server_back:
            await outlet.plug(served)
            await trio.sleep(5)
        assert (await direct.get(WEB), await direct.leases()) == (None, [])


@pytest.mark.slow
async def test_a_program_may_end_while_no_server_answers(autojump_clock):
    """The key goes with the lease, when that runs out."""
    async with cut_off() as (direct, client, served), Outlet() as outlet:
        await outlet.plug(served)
        async with client.presence(WEB, "a:1", ttl=10):
            await outlet.unplug()
            ended_at = trio.current_time()
        assert trio.current_time() - ended_at < 3
        assert await direct.text(WEB) == "a:1"
        await trio.sleep(15)
        assert await direct.get(WEB) is None


@pytest.mark.slow
@pytest.mark.parametrize("is_leased", [True, False])
async def test_the_latest_presence_keeps_a_shared_key(is_leased, autojump_clock):
    """As after a crash: the dead program's key is taken over at once, with its address."""
    async with open_node() as node, node.client() as client, node.client() as other:
        dead = await other.grant_lease(1000)
        await other.put(WEB, "dead", lease=dead if is_leased else None)
        async with client.presence(WEB, "first"):
            assert await client.text(WEB) == "first"
            async with other.presence(WEB, "second"):
                revision = (await client.get_prefix("")).revision
                await trio.sleep(100)
                assert await client.text(WEB) == "second"
                assert (await client.get_prefix("")).revision == revision
            await becomes(client, "first")


@pytest.mark.slow
async def test_what_an_operator_writes_there_stays_until_it_is_deleted(autojump_clock):
    async with open_node() as node, node.client() as client:
        async with client.presence(WEB, "a:1") as presence:
            await client.put(WEB, "drained")
            await trio.sleep(100)
            assert (await client.text(WEB), presence.is_there) == ("drained", False)
            await client.delete(WEB)
            await becomes(client, "a:1")
            await client.put(WEB, "drained")
        assert await client.text(WEB) == "drained"


@pytest.mark.slow
@pytest.mark.parametrize("writes", [0, 5, 500])
async def test_it_is_put_again_at_a_server_that_was_restored(writes, autojump_clock):
    """Its lease is unknown there, and revisions begin anew, below or above those it knows."""
    async with restored_store() as (_, direct, client, restore):
        for number in range(writes):
            await direct.put("k", number)
        async with client.presence(WEB, "a:1", ttl=100):
            await restore()
            await becomes(direct, "a:1")
            await direct.delete(WEB)
            await becomes(direct, "a:1")
        assert await direct.get(WEB) is None


@pytest.mark.slow
async def test_a_backup_that_knows_the_lease_and_an_older_value(autojump_clock):
    async with (
        restored_store() as (_, direct, client, restore),
        client.presence(WEB, "new", ttl=100),
    ):
        lease_id = (await client.get(WEB)).lease_id
        await direct.grant_lease(100, lease_id)
        await direct.put(WEB, "old", lease=lease_id)
        await restore()
        await becomes(direct, "new")


@pytest.mark.slow
async def test_a_lost_token_is_requested_again(autojump_clock):
    async with open_node(password_worker=InlineExecutor()) as node, node.client() as root:
        await root.auth.add_user("root", "r")
        await root.auth.add_role("root")
        await root.auth.grant_role("root", "root")
        await root.auth.add_user("web", "w")
        await root.auth.add_role("web")
        await root.auth.grant("web", prefix="services/", access="readwrite")
        await root.auth.grant_role("web", "web")
        await root.auth.enable()
        async with (
            node.client(user="root", password="r") as admin,
            node.client(user="web", password="w") as client,
            client.presence(WEB, "a:1", ttl=10) as presence,
        ):
            await trio.sleep(1000)  # simple tokens last 300 s
            await admin.delete(WEB)
            await becomes(admin, "a:1")
            await admin.auth.revoke_role("web", "web")
            await admin.delete(WEB)
            with pytest.warns(RuntimeWarning, match="permission denied") as warned:
                await trio.sleep(100)
            assert isinstance(presence.error, errors.PermissionDenied)
            assert len(warned) == 1
            await admin.auth.grant_role("web", "web")
            await becomes(admin, "a:1")
            await presence.wait_there()
            assert presence.error is None


@pytest.mark.slow
async def test_a_store_that_is_full_does_not_take_the_key_away(autojump_clock):
    request = etcdserverpb.AlarmRequest(
        action=etcdserverpb.AlarmRequest.ACTIVATE, alarm=etcdserverpb.NOSPACE
    )
    path, kind = "/etcdserverpb.Maintenance/Alarm", etcdserverpb.AlarmResponse
    async with open_node() as node, node.client() as client, client.presence(WEB, "a:1") as web:
        await client.call(path, request, kind)
        with pytest.warns(RuntimeWarning, match="database space exceeded"):
            with trio.move_on_after(100) as waiting:
                await web.update("a:2")
        assert waiting.cancelled_caught
        assert await client.text(WEB) == "a:1"
        request.action = request.DEACTIVATE
        await client.call(path, request, kind)
        await web.wait_there()
        assert await client.text(WEB) == "a:2"


@pytest.mark.slow
async def test_many_of_one_client_have_a_lease_each(autojump_clock):
    async with open_node() as node, node.client() as client:
        async with trio.open_nursery() as nursery:
            for number in range(20):

                async def be(number=number) -> None:
                    async with client.presence(f"many/{number:02}", number):
                        await trio.sleep(20)

                nursery.start_soon(be)
            await trio.sleep(10)
            found = await client.get_prefix("many/")
            assert len({kv.lease_id for kv in found}) == len(found) == 20
        assert await client.leases() == []


async def test_what_cannot_begin_says_so(autojump_clock):
    async with open_client("http://nowhere:1", network=MemoryNetwork()) as client:
        with pytest.raises(errors.NoAnswer):
            async with client.presence(WEB):
                pass


async def test_an_exception_in_the_block_propagates_unchanged(autojump_clock):
    async with open_node() as node, node.client() as client:
        with pytest.raises(KeyError):
            async with client.presence(WEB):
                raise KeyError
        assert await client.get(WEB) is None


async def test_a_block_that_outlives_its_client_is_cancelled(autojump_clock):
    found = []

    async def be(client, task_status) -> None:
        async with client.presence(WEB) as presence:
            found.append(presence)
            task_status.started()
            await trio.sleep_forever()

    async def run(client, task_status) -> None:
        with pytest.raises(errors.NoAnswer):
            await be(client, task_status)

    async with open_node() as node, trio.open_nursery() as nursery:
        async with node.client() as client:
            await nursery.start(run, client)
        await trio.sleep(1)
    with pytest.raises(trio.ClosedResourceError):
        await found[0].update("x")


async def test_an_update_is_not_lost_behind_another(autojump_clock):
    async with open_node() as node, node.client() as client, client.presence(WEB) as presence:
        async with trio.open_nursery() as nursery:
            for number in range(20):
                nursery.start_soon(presence.update, number)
        assert await client.text(WEB) == presence.value.decode()
        assert (await client.txn(when=[key(WEB).version < 22], then=[op.get(WEB)])).succeeded
