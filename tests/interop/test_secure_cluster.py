"""The client and the recipes on three members of Go's etcd with users, TLS and a delay."""

import signal

import pytest
import trio

from tests.interop.processes import GO
from tests.interop.secure_cluster import secure_cluster
from trioetcd import op
from trioetcd.client.transport import health
from trioetcd.errors import NoAnswer

NEWEST = list(GO)[-1]
PATIENCE = 90  # seconds


@pytest.fixture
async def secure(tmp_path):
    async with secure_cluster(NEWEST, tmp_path) as cluster:
        yield cluster


async def use_recipes(client, name: str) -> None:
    async with client.cache(name) as cache, client.lock(f"lock/{name}", ttl=30):
        done = await client.txn(then=[op.put(name, "1")])
        await cache.wait_revision(done.revision)
        await client.queue(f"queue/{name}").put("item")
        async with client.queue(f"queue/{name}").take() as item:
            assert item.value == b"item"


async def test_the_first_calls_of_new_clients_succeed(secure):
    for number in range(6):
        async with secure.client() as client:
            await use_recipes(client, f"k{number}")


async def test_a_rolling_restart_ends_no_cache_watch_or_lease(secure):
    async with (
        secure.client() as client,
        client.cache("k") as cache,
        client.watch("k") as batches,
        client.lease(ttl=PATIENCE) as lease,
    ):
        for member in secure.cluster.running:
            await member.end(signal.SIGTERM)
            member.start()
            with trio.fail_after(PATIENCE):
                await wait_until_served(secure, member)
                written = await client.put("k", member.name, lease=lease)
                assert (await anext(batches)).events[0].text == member.name
                await cache.wait_revision(written.revision)


async def wait_until_served(secure, member) -> None:
    async with secure.client(member) as client:
        while True:
            try:
                await client.get("k")
                return
            except NoAnswer:
                await trio.sleep(0.1)


async def test_probes_make_the_members_log_nothing(secure, monkeypatch):
    def complaints() -> tuple[int, int]:
        logs = "".join(member.log for member in secure.cluster.running)
        return logs.count("cannot find a user"), logs.count("invalid auth token")

    monkeypatch.setattr(health, "QUIET_SECONDS", 0.1)
    async with secure.client() as client, client.watch("a"):
        tokens = complaints()[1]
        await trio.sleep(1)
        assert complaints() == (0, tokens)
        await client.auth.change_password("root", "other")  # which ends the token
        await trio.sleep(1)
        assert complaints()[1] <= tokens + 3
        assert complaints()[0] == 0
