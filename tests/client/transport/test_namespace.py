"""`client.namespace`: keys are stored below a prefix, and nothing outside it can be reached."""

import pytest

from trioetcd import errors, op, open_node
from trioetcd.wire.pb import etcdserverpb as pb
from trioetcd.wire.pb import v3electionpb, v3lockpb


async def keys(client) -> list[bytes]:
    return [kv.key for kv in await client.get_prefix("")]


async def test_every_call_stays_inside_the_namespace(client):
    outside = [b"a", b"shop", b"shop0", b"z"]
    for key in outside:
        await client.put(key, "outside")
    shop = client.namespace("shop/")
    async with shop.watch(prefix="", previous=True) as everything, shop.watch("", end="b") as some:
        assert (await shop.put("a", 1, previous=True)).previous is None
        await client.put("a", "outside again")
        assert (await shop.put("a", 2, previous=True)).previous.key == b"a"
        for watch in (everything, some):
            [first], [second] = await anext(watch), await anext(watch)
            assert (first.key, first.previous, second.value) == (b"a", None, b"2")
        assert (await anext(aiter(shop.watch("a", relist=True)))).listing[0].key == b"a"
    async with shop.lease(10) as lease:
        await shop.namespace("in/").put("b", 1, lease=lease)
        await client.put("z", "outside", lease=lease)
        assert await client.text("shop/in/b") == "1"
        assert (await shop.time_to_live(lease, keys=True)).keys == (b"in/b",)
        assert await keys(shop) == [kv.key for kv in await shop.get_from("")] == [b"a", b"in/b"]
        assert [page[0].key async for page in shop.pages("", page_keys=1)] == [b"a", b"in/b"]
        await client.put("z", "outside")
    done = await shop.txn(
        when=[op.any_of(op.key("z").exists, op.keys("").value == 2)],
        then=[op.txn(then=[op.get("a")]), op.put("c", 3)],
    )
    assert (done.succeeded, done.text("a")) == (True, "2")
    with pytest.raises(errors.KeyNotProvided):
        await shop.put("", 1)
    deleted = await shop.delete_prefix("", previous=True)
    assert [kv.key for kv in deleted.previous] == [b"a", b"c"]
    assert await keys(client) == outside


async def test_calls_by_path_stay_inside_the_namespace(client):
    shop = client.namespace("shop/")
    await client.put("a", "outside")
    await shop.put("a", "inside")
    request = pb.RangeRequest(key=b"\0", range_end=b"\0")
    [found] = await shop.answers("/etcdserverpb.KV/Range", request, pb.RangeResponse)
    assert [(kv.key, kv.value) for kv in found.kvs] == [(b"a", b"inside")]


async def test_the_servers_locks_and_elections_stay_inside_the_namespace(client):
    shop = client.namespace("shop/")

    async def call(method, **fields):
        is_lock = method in ("Lock", "Unlock")
        module = v3lockpb if is_lock else v3electionpb
        path = f"/{'v3lockpb.Lock' if is_lock else 'v3electionpb.Election'}/{method}"
        request = getattr(module, f"{method}Request")(**fields)
        return await shop.call(path, request, getattr(module, f"{method}Response"))

    async with shop.lease(60) as lease:
        held = await call("Lock", name=b"l", lease=lease.id)
        leader = (await call("Campaign", name=b"e", lease=lease.id)).leader
        assert await keys(client) == [b"shop/" + leader.key, b"shop/" + held.key]
        await call("Proclaim", leader=leader, value=b"me")
        found = (await call("Leader", name=leader.name)).kv
        assert (found.key, found.value) == (leader.key, b"me")
        await call("Resign", leader=leader)
        await call("Unlock", key=held.key)
        assert await keys(client) == []


@pytest.mark.slow
async def test_recipes_work_inside_a_namespace(client):
    shop = client.namespace("shop/")

    async def count(stm):
        stm.put("n", int(await stm.text("n", "0")) + 1)

    jobs = shop.queue("jobs")
    await jobs.put("one")
    await jobs.put("two")
    async with shop.lock("l") as lock, shop.presence("me"), jobs.take(), shop.cache("") as cache:
        await shop.stm(count)
        await cache.wait_revision((await shop.get("n")).mod_revision)
        assert cache.keys() == await keys(shop)
        assert [b"shop/" + key for key in cache.keys()] == await keys(client)  # noqa: SIM118
        assert (await shop.leader("l")).key == lock.key
        assert await jobs.length() == 2
        async with client.lock("l", wait=0):
            pass
    assert await jobs.length() == 1


async def test_a_task_cannot_wait_for_its_own_lock_through_a_namespace():
    async with open_node() as node, node.client() as client, client.lock("shop/l"):
        with pytest.raises(RuntimeError, match="holds"):
            async with client.namespace("shop/").lock("l"):
                pass
