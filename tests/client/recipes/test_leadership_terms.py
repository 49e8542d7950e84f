"""A program that leads again and again, through outages and lost leases."""

import itertools

import pytest
import trio

from tests.client.conftest import Outlet, cut_off
from tests.seams import open_client
from trioetcd import errors, open_node
from trioetcd.wire.net.memory_network import MemoryNetwork


@pytest.mark.slow
@pytest.mark.parametrize("seconds", [1, 30, 600])
async def test_an_outage_of_any_length_ends_a_term_at_most(seconds, autojump_clock):
    """The block writes, as a scheduler does, and never looks for errors."""
    tokens = []

    async def schedule(client) -> None:
        async for term in client.terms("scheduler", "me", ttl=10):
            async with term as leader:
                tokens.append(leader.token)
                while True:
                    await client.put("last-run", trio.current_time())
                    await trio.sleep(1)

    async with cut_off() as (direct, client, served), Outlet() as outlet:
        await outlet.plug(served)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(schedule, client)
            await trio.sleep(5)
            await outlet.unplug()
            await trio.sleep(seconds)
            if seconds > 10:
                assert await direct.leader("scheduler") is None
            await outlet.plug(served)
            await trio.sleep(15)
            assert trio.current_time() - float(await direct.text("last-run")) < 2
            assert (await direct.leader("scheduler")).text == "me"
            assert len(await direct.leases()) == 1
            nursery.cancel_scope.cancel()
    assert tokens == sorted(set(tokens))


@pytest.mark.slow
async def test_two_take_turns_when_leases_are_lost(autojump_clock):
    led = []

    async def stand(client, name) -> None:
        async for term in client.terms("chief", name, ttl=10):
            async with term:
                led.append(name)
                await trio.sleep_forever()

    async with open_node() as node, node.client() as client, trio.open_nursery() as nursery:
        nursery.start_soon(stand, client, "a")
        nursery.start_soon(stand, client, "b")
        for _ in range(4):
            await trio.sleep(5)
            await client.revoke_lease((await client.leader("chief")).lease_id)
        await trio.sleep(5)
        nursery.cancel_scope.cancel()
    assert len(led) == 5
    assert all(one != next_ for one, next_ in itertools.pairwise(led))


@pytest.mark.slow
async def test_a_block_that_ends_well_gives_the_others_a_turn(autojump_clock):
    rounds = 0
    async with open_node() as node, node.client() as client:
        async for term in client.terms("chief", "a"):
            async with term as leader:
                assert (await client.leader("chief")).key == leader.key
                rounds += 1
                if rounds == 3:
                    break
        assert await client.leader("chief") is None
        assert await client.leases() == []


async def test_what_the_block_raises_ends_the_loop(autojump_clock):
    async def stand(client) -> None:
        async for term in client.terms("chief"):
            async with term:
                raise KeyError

    async with open_node() as node, node.client() as client:
        with pytest.raises(KeyError):
            await stand(client)


@pytest.mark.slow
async def test_trouble_in_a_nursery_of_the_block_is_trouble(autojump_clock):
    terms = 0

    async def fail(error) -> None:
        raise error

    async def stand(client) -> None:
        nonlocal terms
        async for term in client.terms("chief"):
            async with term, trio.open_nursery() as nursery:
                terms += 1
                nursery.start_soon(fail, errors.NoLeader() if terms < 4 else KeyError())

    async with open_node() as node, node.client() as client:
        with pytest.raises(ExceptionGroup) as group:
            await stand(client)
        assert isinstance(group.value.exceptions[0], KeyError)
    assert terms == 4


@pytest.mark.slow
async def test_a_block_that_always_fails_does_not_hammer_the_server(autojump_clock):
    terms = 0

    async def stand(client) -> None:
        nonlocal terms
        async for term in client.terms("chief"):
            async with term:
                terms += 1
                raise errors.NoLeader

    async with open_node() as node, node.client() as client:
        with trio.move_on_after(100):
            await stand(client)
    assert 50 < terms < 150


async def test_what_cannot_begin_says_so(autojump_clock):
    async def stand(client) -> None:
        async for term in client.terms("chief"):
            async with term:
                pass

    async with open_client("http://nowhere:1", network=MemoryNetwork()) as client:
        with pytest.raises(errors.NoAnswer):
            await stand(client)
    async with open_node() as node:
        async with node.client() as client:
            pass
        with pytest.raises(errors.NoAnswer):
            await stand(client)


@pytest.mark.slow
async def test_a_candidate_that_was_cancelled_in_line_waits_through_an_outage(autojump_clock):
    async def serve_again() -> None:
        await trio.sleep(100)
        await outlet.plug(served)

    async with cut_off() as (direct, client, served), Outlet() as outlet:
        await outlet.plug(served)
        terms = client.terms("scheduler", "me", ttl=10)
        async with direct.lock("scheduler"):
            with pytest.raises(trio.TooSlowError), trio.fail_after(3):
                async with await anext(terms):
                    pass
        await outlet.unplug()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(serve_again)
            async with await anext(terms):
                assert (await direct.leader("scheduler")).text == "me"
