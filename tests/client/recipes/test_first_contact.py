"""With `wait`, a program can start during an outage.  The option bounds only the first contact."""

import asyncio
from contextlib import asynccontextmanager
from datetime import timedelta
from math import inf

import pytest
import trio

from tests.client.conftest import Outlet, cut_off
from tests.free_port import free_port
from trioetcd import NodeSettings, aio, blocking, errors, open_node
from trioetcd.wire.support.tasks import background_tasks


@asynccontextmanager
async def first_term(client, **options):
    async with await anext(client.terms("x", **options)) as leader:
        yield leader


RECIPES = {
    "terms": first_term,
    "presence": lambda client, **options: client.presence("x", **options),
    "cache": lambda client, **options: client.cache("x", **options),
}
each_recipe = pytest.mark.parametrize("recipe", RECIPES.values(), ids=RECIPES)


@pytest.mark.slow
@each_recipe
@pytest.mark.parametrize("wait", [inf, timedelta(seconds=40)])
async def test_it_waits_for_the_cluster_and_logs_that_once(autojump_clock, caplog, recipe, wait):
    async def serve_later():
        await trio.sleep(30)
        await outlet.plug(served)

    async with (
        cut_off() as (_, client, served),
        Outlet() as outlet,
        background_tasks(serve_later),
        recipe(client.with_timeout(0.5), wait=wait),
    ):
        assert 30 <= trio.current_time() < 40
    assert caplog.text.count("waiting for the cluster") == 1


@each_recipe
@pytest.mark.parametrize(
    ("options", "least", "most"), [({}, 0, 10), ({"wait": 0.5}, 0.5, 0.5), ({"wait": 20}, 20, 20)]
)
async def test_the_wait_ends_with_no_answer(autojump_clock, recipe, options, least, most):
    async with cut_off() as (_, client, _):
        start = trio.current_time()
        with pytest.raises(errors.NoAnswer):
            await recipe(client, **options).__aenter__()
        assert least <= round(trio.current_time() - start, 3) <= most


@each_recipe
async def test_mistakes_are_reported_without_waiting(recipe):
    async with open_node(NodeSettings(bcrypt_cost=4)) as node, node.client() as client:
        for wait in (True, -1, "1"):
            with pytest.raises(ValueError, match="number of seconds"):
                await recipe(client, wait=wait).__aenter__()
        await client.auth.add_user("root", "secret")
        await client.auth.grant_role("root", "root")
        await client.auth.enable()
        async with node.client(user="root", password="wrong") as stranger:
            with pytest.raises(errors.AuthFailed):
                await recipe(stranger, wait=inf).__aenter__()


async def test_the_wait_does_not_bound_the_election(autojump_clock, caplog):
    async def lead(task_status):
        async with client.leadership("x"):
            task_status.started()
            await trio.sleep(30)

    async with open_node() as node, node.client() as client, trio.open_nursery() as nursery:
        await nursery.start(lead)
        async with first_term(client, wait=1):
            assert trio.current_time() >= 30
    assert "waiting for the cluster" not in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize("recipe", ["terms", "presence"])
async def test_an_outage_just_after_the_first_contact_is_waited_out(autojump_clock, recipe):
    async def serve_later():
        await trio.sleep(30)
        await outlet.plug(served)

    async def grant_in_an_outage(ttl):
        del client._granted
        await outlet.unplug()
        return await client._granted(ttl)

    async with cut_off() as (direct, client, served), Outlet() as outlet:
        await outlet.plug(served)
        client._granted = grant_in_an_outage
        async with background_tasks(serve_later), RECIPES[recipe](client, wait=1):
            assert trio.current_time() >= 30
            assert await direct.count_prefix("x") == 1


@pytest.mark.slow
def test_the_other_clients_have_the_option():
    url, message = f"http://127.0.0.1:{free_port()}", r"within 0\.01 s"

    async def main():
        async with aio.open_client(url) as client:
            for recipe in RECIPES.values():
                with pytest.raises(errors.NoAnswer, match=message):
                    await recipe(client, wait=0.01).__aenter__()

    asyncio.run(main())
    with blocking.open_client(url) as client:
        term = next(client.terms("x", wait=0.01))
        for block in (term, client.presence("x", wait=0.01), client.cache("x", wait=0.01)):
            with pytest.raises(errors.NoAnswer, match=message), block:
                pass
