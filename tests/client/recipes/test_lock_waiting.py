"""How long others may keep a program waiting for a lock, and what it waits for."""

import math
import warnings
from contextlib import suppress
from dataclasses import replace

import pytest
import trio

from tests.client.conftest import CHANNELS, cut_off, open_server
from tests.seams import open_client, open_node
from trioetcd import errors
from trioetcd.wire.net.memory_network import MemoryNetwork
from trioetcd.wire.net.network import parse_url


@pytest.fixture(params=CHANNELS)
async def client(request):
    async with open_node() as node, request.param(node) as opened:
        yield opened


def blocks(client, **named):
    return {
        "lock": client.lock("l", **named),
        "leadership": client.leadership("l", "me", **named),
    }


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["lock", "leadership"])
@pytest.mark.parametrize("wait", [0, 2, 100])
async def test_not_acquired_names_the_holder(client, kind, wait, autojump_clock):
    async with client.lock("l", ttl=1000) as held:
        before = trio.current_time()
        with pytest.raises(errors.NotAcquired, match=rf"'l' was .*: {held.key.decode()}") as error:
            async with blocks(client, wait=wait)[kind]:
                raise AssertionError("it is held")
        assert error.value.name == b"l"
        assert trio.current_time() - before == pytest.approx(wait, abs=0.1)
        assert await client.leases() == [held.lease.id]  # nothing of us is left in line
    async with blocks(client, wait=0)[kind]:
        pass


@pytest.mark.slow
async def test_the_limit_is_for_the_waiting_and_not_for_the_work(client, autojump_clock):
    async with trio.open_nursery() as nursery:

        async def hold(task_status) -> None:
            async with client.lock("l"):
                task_status.started()
                await trio.sleep(3)

        await nursery.start(hold)
        async with client.lock("l", wait=5):
            assert trio.current_effective_deadline() == math.inf
            await trio.sleep(60)


@pytest.mark.parametrize("wait", [-1, math.nan, None, "2"])
async def test_a_wait_that_is_none_is_refused(client, wait, autojump_clock):
    with pytest.raises(ValueError, match="0 or more"):
        async with client.lock("l", wait=wait):
            pass


async def test_an_outage_is_not_reported_as_not_acquired(autojump_clock):
    """One that hangs takes a connection, and never answers."""
    network = MemoryNetwork()
    async with open_client("http://hangs:1", network=network) as client:
        listening = await network.listen(parse_url("http://hangs:1"))
        before = trio.current_time()
        with pytest.raises(errors.NoAnswer):
            async with client.lock("l", wait=1):
                pass
        assert trio.current_time() - before < 7
        assert listening


@pytest.mark.slow
async def test_a_server_that_goes_while_one_waits_changes_nothing(autojump_clock):
    async with cut_off() as (direct, client, served), direct.lock("l", ttl=1000):
        before = trio.current_time()
        async with trio.open_nursery() as nursery:

            async def serve(task_status) -> None:
                async with served():
                    task_status.started()
                    await trio.sleep(5)

            await nursery.start(serve)
            with pytest.raises(errors.NotAcquired):
                async with client.lock("l", wait=20):
                    pass
        assert 20 <= trio.current_time() - before < 30


async def test_a_task_may_look_whether_its_own_lock_is_free(client, autojump_clock):
    async with client.lock("l"):
        with pytest.raises(errors.NotAcquired):
            async with client.lock("l", wait=0):
                pass
        with pytest.raises(RuntimeError, match="would deadlock"):
            async with client.lock("l", wait=1000):
                pass


@pytest.mark.slow
@pytest.mark.parametrize("wait", [0, 3])
async def test_a_worker_may_stop_when_the_queue_is_empty(client, wait, autojump_clock):
    jobs = client.queue("jobs")
    await jobs.put("one")
    done = []

    async def work() -> None:
        while True:
            async with jobs.take(wait=wait) as job:
                done.append(job.text)
                await trio.sleep(10)

    with pytest.raises(
        errors.NotAcquired, match="'jobs' was not acquired: the queue has no available items"
    ):
        await work()
    assert done == ["one"]
    with pytest.raises(errors.NotAcquired):
        await jobs.get(wait=wait)


# -- Keys below a lock's name


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["trioetcd", "3.5"])
async def test_a_foreign_key_that_blocks_a_lock_is_warned_about_once(kind, tmp_path):
    async def look(client) -> None:
        for _ in range(2):
            with pytest.raises(errors.NotAcquired):
                async with client.lock("cron/nightly", wait=0):
                    pass

    async with open_server(kind, tmp_path) as url, open_client(url) as client:
        await client.put("cron/nightly/2024-05-01", "done")
        async with client.lease(60) as lease:
            await client.put("cron/nightly/held", "", lease=lease)
            with pytest.warns(RuntimeWarning, match="'cron/nightly/held'") as warned:
                await look(client)
        assert [one.filename for one in warned] == [__file__]


@pytest.mark.slow
@pytest.mark.filterwarnings("error::RuntimeWarning")
async def test_a_holder_is_recognized_where_keys_only_omits_the_lease(client, monkeypatch):
    """As etcd 3.7 does."""
    read = client.range

    async def as_in_3_7(*arguments, **options):
        found = await read(*arguments, **options)
        if not options.get("keys_only"):
            return found
        return replace(found, items=tuple(kv._replace(lease_id=0) for kv in found))

    monkeypatch.setattr(client, "range", as_in_3_7)
    async with client.lock("l"):
        with pytest.raises(errors.NotAcquired):
            async with client.lock("l", wait=0):
                pass


@pytest.mark.slow
async def test_a_lock_keeps_waiting_after_the_warning(client, autojump_clock):
    await client.put("l/x", "")
    async with trio.open_nursery() as nursery:

        async def delete_later() -> None:
            await trio.sleep(100)
            await client.delete("l/x")

        nursery.start_soon(delete_later)
        with pytest.warns(RuntimeWarning, match="'l/x'"):
            async with client.lock("l"):
                assert trio.current_time() >= 100


@pytest.mark.slow
async def test_no_lock_is_warned_of(client, autojump_clock):
    """Nor one whose name is longer: etcd takes it for a holder, too."""
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        for name in ("l", "l/inner"):
            async with client.lock(name), trio.open_nursery() as nursery:

                async def wait() -> None:
                    with pytest.raises(errors.NotAcquired):
                        async with client.lock("l", wait=1):
                            pass

                nursery.start_soon(wait)


# -- What is lost, and why


@pytest.mark.slow
async def test_a_lost_lease_says_what_was_held_and_why_it_is_lost(autojump_clock):
    async def lose(block, loss) -> errors.LeaseLost:
        try:
            async with block as held:
                await loss(held)
                await trio.sleep_forever()
        except errors.LeaseLost as error:
            return error

    async with cut_off() as (direct, client, served):
        async with served():
            error = await lose(client.lease(9), direct.revoke_lease)
            assert error.key == b""
            assert "is lost: the server does not know it" in str(error)
            error = await lose(client.lock("l"), lambda lock: direct.delete(lock.key))
            assert f"{error.key.decode()!r} with it: its key was deleted" in str(error)

        async def go(_) -> None:
            going.cancel()

        async with trio.open_nursery() as nursery:
            going, serving = trio.CancelScope(), trio.Event()

            async def serve() -> None:
                with going:
                    async with served():
                        serving.set()
                        await trio.sleep_forever()

            nursery.start_soon(serve)
            await serving.wait()
            error = await lose(client.lock("l", ttl=20), go)
        assert "no server has renewed it for 18 s" in str(error)


@pytest.mark.slow
async def test_a_waiter_whose_key_is_deleted_never_enters_the_block(client, autojump_clock):
    """Later waiters do not wait for it any more, so it would be a second holder."""
    entered = []

    async def wait() -> None:
        with pytest.raises(errors.LeaseLost):
            async with client.lock("l"):
                entered.append("waiter")

    async with trio.open_nursery() as nursery, client.lock("l") as held:
        nursery.start_soon(wait)
        await trio.sleep(1)
        [waiter] = [kv.key for kv in await client.get_prefix("l/") if kv.key != held.key]
        await client.delete(waiter)
    assert entered == []


async def test_a_leader_whose_key_is_deleted_cannot_proclaim(client, autojump_clock):
    with suppress(errors.LeaseLost):
        async with client.leadership("l", "me") as term:
            with trio.CancelScope(shield=True):  # as if the client had not noticed the loss yet
                await client.delete(term.key)
                with pytest.raises(errors.ElectionNotLeader):
                    await term.proclaim("still me")
                assert await client.get(term.key) is None


async def test_a_waiter_keeps_waiting_when_its_predecessor_gives_up(client, autojump_clock):
    entered = []

    async def contend(name: str, wait: float) -> None:
        with suppress(errors.NotAcquired):
            async with client.lock("l", wait=wait):
                entered.append(name)

    async with trio.open_nursery() as nursery, client.lock("l"):
        for name, wait in [("impatient", 0.5), ("first", 5), ("second", 5)]:
            nursery.start_soon(contend, name, wait)
            await trio.sleep(0.1)
        await trio.sleep(0.5)
        assert entered == []
    assert entered == ["first", "second"]
