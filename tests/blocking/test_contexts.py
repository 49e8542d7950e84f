"""Locks and timeouts belong to the calling context, also where requests share threads."""

import asyncio
import json
from concurrent.futures import ThreadPoolExecutor
from contextvars import Context, copy_context
from typing import Annotated

import pytest

from trioetcd import LeaseLost, blocking

SECONDS = 30


def holding(lock):
    with lock as hold:
        yield hold


def lose(client, hold):
    """Revoke the lock's lease, and wait until the client has noticed."""
    with blocking.timeout(SECONDS):
        client.revoke_lease(hold.lease)
        while not hold.is_lost:
            client.get("unrelated")


@pytest.mark.slow
def test_another_context_of_the_thread_waits_for_the_lock(etcd_client):
    first, holder = etcd_client.lock("l"), Context()
    holder.run(first.acquire)
    with pytest.raises(RuntimeError, match="already"):
        holder.run(etcd_client.lock("l").acquire)
    with etcd_client.watch(prefix="l/") as waiters, ThreadPoolExecutor(1) as pool:
        token = first.token
        pool.submit(lambda: (next(waiters), first.release()))
        with etcd_client.lock("l") as second:
            assert second.token > token


@pytest.mark.slow
def test_a_thread_with_a_copy_of_the_holders_context_waits_for_the_lock(etcd_client):
    other = etcd_client.lock("l")
    with ThreadPoolExecutor(1) as pool, blocking.timeout(SECONDS):
        with etcd_client.lock("l"), etcd_client.watch(prefix="l/") as waiters:
            acquired = pool.submit(copy_context().run, other.acquire)
            next(waiters)
        assert acquired.result()
    other.release()


@pytest.mark.slow
def test_a_task_does_not_block_the_event_loop_that_the_holder_needs(etcd_client):
    lock = etcd_client.lock("l")

    async def acquire():
        lock.acquire()

    async def main():
        await asyncio.gather(acquire(), acquire())

    with pytest.raises(RuntimeError, match="already"):
        asyncio.run(main())
    lock.release()


def test_only_the_holders_context_gets_the_loss_of_a_shared_lock(etcd_client):
    lock, holder = etcd_client.lock("l"), Context()
    first, second = holding(lock), holding(lock)
    lose(etcd_client, holder.run(next, first))
    with pytest.raises(LeaseLost):
        holder.run(etcd_client.queue("empty").get)
    successor = Context().run(next, second)
    with pytest.raises(LeaseLost):
        Context().run(next, first)
    assert etcd_client.get(successor.key)
    assert Context().run(list, second) == []


def test_an_acquired_lock_has_the_attributes_of_its_block(etcd_client):
    lock = etcd_client.leadership("l")
    lock.acquire()
    hold = lock.hold
    assert {name for name in dir(hold) if not name.startswith("_")} <= set(dir(lock))
    lock.proclaim("mine")
    kv = etcd_client.leader("l")
    assert (lock.key, lock.token, lock.lease.id) == (kv.key, kv.create_revision, kv.lease_id)
    assert (kv.text, lock.is_lost, lock.wait_lost(0)) == ("mine", False, False)
    lock.release()
    with pytest.raises(RuntimeError, match="not acquired"):
        _ = lock.token


async def request(app, path):
    """Send a GET request to an ASGI application, and return the JSON of its response."""
    sent = asyncio.Queue()
    scope = {"type": "http", "method": "GET", "path": path, "query_string": b"", "headers": []}
    await app(scope, asyncio.Future, sent.put)
    assert sent.get_nowait()["status"] == 200
    return json.loads(sent.get_nowait()["body"])


@pytest.mark.slow
def test_fastapi_requests_share_threads_but_not_locks(etcd_client):
    from fastapi import Depends, FastAPI

    app, is_lost, may_end = FastAPI(), asyncio.Event(), asyncio.Event()

    def locked():
        yield from holding(etcd_client.lock("l"))

    @app.get("/count", dependencies=[Depends(locked)])
    def count():
        number = int(etcd_client.text("n", "0")) + 1
        etcd_client.put("n", number)
        return number

    @app.get("/lose")
    async def lose_lock(hold: Annotated[object, Depends(locked)]):
        lose(etcd_client, hold)
        is_lost.set()
        await may_end.wait()

    async def main():
        async with asyncio.timeout(SECONDS):
            loser = asyncio.create_task(request(app, "/lose"))
            await is_lost.wait()
            numbers = await asyncio.gather(*(request(app, "/count") for _ in range(12)))
            assert sorted(numbers) == list(range(1, 13))
            may_end.set()
            with pytest.raises(LeaseLost):
                await loser

    asyncio.run(main())
