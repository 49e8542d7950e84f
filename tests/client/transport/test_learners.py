"""A voter and a learner among the endpoints: no call fails because the learner was asked."""

import json
import random
import sys
from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio

from tests.client.membership import changed
from tests.interop.processes import etcd_member, etcd_process
from tests.seams import open_client, open_node
from trioetcd import NodeSettings, errors
from trioetcd.client import op
from trioetcd.server.node.embedded_node import serve_clients
from trioetcd.testing import open_cluster

URLS = ["http://member0:2379", "http://learner:2379"]
PEER_URLS = ("http://learner:2380",)


@asynccontextmanager
async def open_both():
    """The learner, and a network on which both `URLS` can be reached: a voter's, and its own."""
    async with open_cluster(2) as cluster, cluster.client() as client:
        await trio.sleep(10)  # a member is added when the others have been connected for a while
        await client.cluster.add(*PEER_URLS, learner=True)
        members = {name: (f"http://{name}:2380",) for name in cluster.names}
        settings = NodeSettings(
            name="learner",
            peer_urls=PEER_URLS,
            initial_cluster=members | {"learner": PEER_URLS},
            joins=True,
        )
        network = cluster._network.host("learner")
        async with (
            open_node(settings, network=network) as learner,
            serve_clients(learner, URLS[1], network=network),
        ):
            yield learner, cluster._network.host("client")


CALLS = {
    "get": lambda client: client.get("k"),
    "a local read": lambda client: client.get("k", serializable=True),
    "put": lambda client: client.put("k", "1"),
    "delete": lambda client: client.delete("k"),
    "txn": lambda client: client.txn(then=[op.put("k", "1")]),
    "grant": lambda client: client.grant_lease(60),
    "leases": lambda client: client.leases(),
    "watch": lambda client: client.watch("none").__aenter__(),
    "pages": lambda client: anext(client.pages("")),
    "members": lambda client: client.cluster.members(),
    "status": lambda client: client.maintenance.status(),
    "users": lambda client: client.auth.users(),
}


async def make_all_calls(client) -> None:
    """Each several times, so that both are asked if that goes by turns."""
    for call in CALLS.values():
        for _ in range(3):
            found = await call(client)
            if hasattr(found, "aclose"):
                await found.aclose()
    lease = await client.grant_lease(60)
    for _ in range(3):
        assert await client.keep_alive_once(lease) == 60
    async with client.lock("l"), client.cache("k") as cache:
        written = await client.put("k", "2")
        await cache.wait_revision(written.revision)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
async def test_every_call_finds_the_voter(seed, autojump_clock):
    async with open_both() as (_, network):
        for name, call in CALLS.items():  # as the first call of a client
            async with open_client(*URLS, network=network, rng=random.Random(seed)) as client:
                with trio.fail_after(5):
                    found = await call(client)
                if name == "watch":
                    await found.aclose()
        async with open_client(*URLS, network=network, rng=random.Random(seed)) as client:
            await make_all_calls(client)


@pytest.mark.slow
async def test_a_learner_is_asked_once_in_a_while(autojump_clock):
    """And again after some time, since it may have become a voter."""
    async with (
        open_both() as (learner, network),
        open_client(*URLS, network=network) as client,
    ):
        puts = learner.registry.methods[b"/etcdserverpb.KV/Put"].counts
        for _ in range(100):
            await client.put("k", "1")
        assert puts.started == 1
        await client.cluster.promote(learner.member_id)
        await trio.sleep(60)
        for _ in range(100):
            await client.put("k", "1")
        assert puts.started >= 50


@pytest.mark.slow
async def test_a_learner_alone_says_what_it_is(autojump_clock):
    async with open_both() as (_, network), open_client(URLS[1], network=network) as client:
        for name in ("get", "put", "watch", "members"):
            with pytest.raises(errors.NotSupportedForLearner):
                await CALLS[name](client)
        await client.get("k", serializable=True)


@pytest.mark.slow
async def test_a_voter_that_is_gone_is_not_answered_for_by_the_learner(autojump_clock):
    async with (
        open_both() as (_, network),
        open_client("http://gone:1", URLS[1], network=network) as client,
    ):
        with pytest.raises(errors.NoAnswer):
            await client.put("k", "1")


@pytest.mark.realtime
async def test_go_etcds_learner_is_passed_over_too(tmp_path):
    async with (
        etcd_process("3.5", tmp_path / "a") as voter,
        open_client(voter.client_url) as client,
    ):
        learner = etcd_member("3.5", tmp_path / "b", name="b")
        await changed(partial(client.cluster.add, learner.peer_url, learner=True))
        cluster = f"default={voter.peer_url},b={learner.peer_url}"
        learner.flags += [f"--initial-cluster={cluster}", "--initial-cluster-state=existing"]
        try:
            await trio.to_thread.run_sync(learner.start)
            async with open_client(voter.client_url, learner.client_url) as both:
                await make_all_calls(both)
            endpoints = f"{voter.client_url},{learner.client_url}"
            for number in range(3):
                await ctl(endpoints, "put", "k", str(number))
                assert await ctl(endpoints, "get", "k", "--print-value-only") == f"{number}\n"
            shown = json.loads(await ctl(endpoints, "endpoint", "status", "-w", "json"))
            assert len(shown) == 2
        finally:
            learner.kill()


async def ctl(endpoints: str, *arguments: str) -> str:
    command = [sys.executable, "-m", "trioetcd", "ctl", f"--endpoints={endpoints}", *arguments]
    done = await trio.run_process(command, capture_stdout=True)
    return done.stdout.decode()
