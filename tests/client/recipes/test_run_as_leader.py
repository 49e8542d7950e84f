"""`run_as_leader` in the three clients."""

import asyncio
import threading
import time
from queue import SimpleQueue

import pytest
import trio

from tests.client.conftest import cut_off
from tests.client.faces import KINDS, SECONDS, open_face
from tests.client.lifecycle.process import output_of
from tests.seams import open_node
from trioetcd import NodeSettings
from trioetcd.actors.kernel import InlineExecutor


class Terms:
    """A leader's function that records when it begins and ends."""

    def __init__(self, cleanup_seconds: float = 0) -> None:
        self.events: list[str] = []
        self._cleanup_seconds = cleanup_seconds

    async def lead(self, leader) -> None:
        self.events.append("begins")
        self.leader = leader
        try:
            while not leader.is_lost:  # noqa: ASYNC110 - as a program does
                await trio.sleep(0.5)
        finally:
            with trio.CancelScope(shield=True):
                await trio.sleep(self._cleanup_seconds)
            self.events.append("ends")


@pytest.mark.slow
async def test_it_starts_in_an_outage_and_leads_again_after_each(autojump_clock, caplog):
    terms = Terms()
    async with cut_off() as (direct, client, served):
        client.run_as_leader("x", terms.lead, value="me")
        for count in (1, 2):
            await trio.sleep(30)
            assert terms.events == ["begins", "ends"] * (count - 1)
            async with served():
                await trio.sleep(5)
                assert terms.events.count("begins") == count
                assert (await direct.leader("x")).text == "me"
    assert caplog.text.count("cannot run yet") == 1


async def test_it_campaigns_again_only_after_the_function_has_ended(autojump_clock):
    terms = Terms(cleanup_seconds=20)
    async with open_node() as node, node.client() as client:
        client.run_as_leader("x", terms.lead, grace=30)
        await trio.sleep(1)
        await client.delete(terms.leader.key)
        await trio.sleep(19)
        assert (terms.leader.is_lost, await client.count_prefix("x/")) == (True, 0)
        await trio.sleep(3)
        assert terms.events == ["begins", "ends", "begins"]


@pytest.mark.parametrize("error", [None, KeyError("in the job"), SystemExit(3)])
async def test_a_function_that_ends_gives_the_leadership_up(autojump_clock, caplog, error):
    times = []

    async def lead():
        times.append(trio.current_time())
        if error is not None:
            raise error

    async with open_node() as node, node.client() as client:
        client.run_as_leader("x", lead)
        await trio.sleep(2.5)
        assert (len(times), await client.leases()) == (3, [])
    assert caplog.text.count("the leader job 'x' has failed") == (3 if error else 0)


async def test_a_stop_asks_the_function_to_return_and_ends_a_campaign(autojump_clock, caplog):
    first, second, third = Terms(cleanup_seconds=20), Terms(), Terms()
    async with open_node() as node, node.client() as a, node.client() as b, node.client() as c:
        jobs = []
        for client, terms in ((a, first), (b, second), (c, third)):
            jobs.append(client.run_as_leader("x", terms.lead, grace=30))
            await trio.sleep(1)
        for job in jobs[:2]:
            job.stop()
        await trio.sleep(19)
        assert ((await a.leader("x")).key, await a.count_prefix("x/")) == (first.leader.key, 2)
        assert (first.events, third.events) == (["begins"], [])
        await trio.sleep(5)
        assert (first.events, second.events, third.events) == (["begins", "ends"], [], ["begins"])
        assert [job.is_running for job in jobs] == [False, False, True]
        assert await a.count_prefix("x/") == 1
    assert not [one for one in caplog.records if one.name == "trioetcd.client"]


async def test_a_function_that_ignores_a_stop_is_cancelled_after_grace(autojump_clock):
    async with open_node() as node, node.client() as client:
        job = client.run_as_leader("x", trio.sleep_forever, grace=3)
        await trio.sleep(1)
        job.stop()
        await trio.sleep(2.9)
        assert await client.count_prefix("x/") == 1
        await trio.sleep(0.2)
        assert await client.leases() == []


async def test_a_function_that_ignores_the_close_is_cancelled_after_grace(autojump_clock, caplog):
    async with open_node() as node, node.client() as observer:
        async with node.client() as client:
            client.run_as_leader("x", trio.sleep_forever, grace=3)
            await trio.sleep(1)
            closed_at = trio.current_time()
        assert trio.current_time() - closed_at == pytest.approx(3, abs=0.1)
        assert await observer.leases() == []
    assert "the leader job 'x' was cut off" in caplog.text


async def test_it_waits_behind_other_kinds_of_candidate(autojump_clock):
    terms = Terms()
    async with open_node() as node, node.client() as client:
        async with client.leadership("a/x"):
            client.namespace("a/").run_as_leader("x", terms.lead)
            await trio.sleep(30)
            assert terms.events == []
        await trio.sleep(1)
        assert terms.events == ["begins"]


async def test_a_refusal_is_logged_once_and_outlasted(autojump_clock, caplog):
    terms = Terms()
    settings = NodeSettings(bcrypt_cost=4)
    async with open_node(settings, password_worker=InlineExecutor()) as node, node.client() as root:
        await root.auth.add_user("root", "secret")
        await root.auth.grant_role("root", "root")
        await root.auth.add_user("web", "secret")
        await root.auth.enable()
        async with (
            node.client(user="root", password="secret") as admin,
            node.client(user="web", password="secret") as client,
        ):
            client.run_as_leader("x", terms.lead)
            await trio.sleep(5)
            await admin.auth.grant_role("web", "root")
            await trio.sleep(2)
            assert terms.events == ["begins"]
    assert caplog.text.count("keeps trying: etcdserver: permission denied") == 1


async def test_mistakes_are_reported_at_once(autojump_clock, caplog):
    async with open_node() as node, node.client() as client:
        with pytest.raises(ValueError, match="TTL"):
            client.run_as_leader("x", int, ttl=0)
        with pytest.raises(TypeError, match="bytes or text"):
            client.run_as_leader("x", int, value=None)
        with pytest.raises(TypeError, match="without calling it"):
            client.run_as_leader("x", None)
        for count in (0, 1):
            client.run_as_leader("x", trio.sleep_forever, grace=0)
            assert caplog.text.count("two leader jobs named 'x'") == count


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_a_thread_learns_of_a_loss_and_of_the_close(etcd, kind, caplog):
    leaders, may_return = SimpleQueue(), threading.Event()

    def lead(leader):
        leaders.put(leader)
        while not leader.is_lost:
            time.sleep(0.01)
        leaders.put("lost")
        may_return.wait(SECONDS)

    with open_face(kind, etcd.url) as call:
        call(lambda client: client.run_as_leader("x", lead, grace=SECONDS))
        first = leaders.get(timeout=SECONDS)
        etcd.client.delete(first.key)
        assert leaders.get(timeout=SECONDS) == "lost"
        time.sleep(1.5)  # longer than the pause between two terms
        assert etcd.client.count_prefix("x/") == 0
        may_return.set()
        assert leaders.get(timeout=SECONDS).token > first.token
    assert (leaders.get_nowait(), etcd.client.leases()) == ("lost", [])
    assert "shutdown" not in caplog.text
    assert "still running" not in caplog.text


@pytest.mark.slow
def test_an_asyncio_function_is_cancelled_by_a_loss(etcd):
    events = SimpleQueue()

    async def lead(leader):
        await leader.proclaim("ready")
        events.put(leader.key)
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            events.put("cancelled")
            raise

    with open_face("asyncio", etcd.url) as call:
        call(lambda client: client.run_as_leader("x", lead, grace=0))
        etcd.client.delete(events.get(timeout=SECONDS))
        assert events.get(timeout=SECONDS) == "cancelled"
        assert events.get(timeout=SECONDS) == etcd.client.leader("x").key
    assert etcd.client.leases() == []


FORKS = """
import os, sys, threading, time, trioetcd
client, leads = trioetcd.blocking.open_client(sys.argv[1]), threading.Event()

def lead(leader):
    leads.set()
    while not leader.is_lost:
        time.sleep(0.01)
    print(client.count_prefix("x/"), "at the exit")

job = client.run_as_leader("x", lead)
leads.wait()
if os.fork() == 0:
    job.stop()
    job.wait()
    print(job.is_running, client.count_prefix("x/"), flush=True)
    sys.exit()
os.wait()
print(job.is_running, client.count_prefix("x/"))
"""


@pytest.mark.slow
def test_the_job_stays_with_the_parent_and_resigns_at_its_exit(etcd):
    output = output_of("-Wignore::DeprecationWarning", "-c", FORKS, etcd.url)
    assert output.splitlines() == ["False 1", "True 1", "1 at the exit"]
    assert etcd.client.leases() == []


@pytest.mark.slow
async def test_a_function_that_ignores_its_loss_is_reported_again_and_again(autojump_clock, caplog):
    terms = Terms(cleanup_seconds=200)
    async with open_node() as node, node.client() as client:
        client.run_as_leader("x", terms.lead)
        await trio.sleep(5)
        await client.delete(terms.leader.key)
        await trio.sleep(6)
        assert caplog.text.count("its function is still running") == 1
        await trio.sleep(195)
        assert caplog.text.count("its function is still running") == 5
        await trio.sleep(500)
        assert caplog.text.count("its function is still running") == 5
        terms._cleanup_seconds = 0


@pytest.mark.slow
@pytest.mark.parametrize("seconds", [0, 1, 4.9])  # until a thread would look at `is_lost` again
async def test_a_function_that_ends_at_its_loss_or_stop_is_not_reported(
    autojump_clock, caplog, seconds
):
    terms = Terms(cleanup_seconds=seconds)
    async with open_node() as node, node.client() as client:
        job = client.run_as_leader("x", terms.lead, grace=10)
        await trio.sleep(5)
        await client.delete(terms.leader.key)
        await trio.sleep(100)
        job.stop()
        await trio.sleep(100)
    assert terms.events == 2 * ["begins", "ends"]
    assert "still running" not in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["blocking", "trio"])
@pytest.mark.parametrize("ending", ["loss", "stop", "close"])
def test_a_leader_waits_for_its_loss(etcd, kind, ending):
    def lead(leader):
        said.put((leader.key, leader.wait_lost(0.01)))
        said.put(leader.wait_lost(10 * SECONDS))

    async def lead_in_trio(leader):
        said.put((leader.key, await leader.wait_lost(0.01)))
        try:
            await leader.wait_lost()
        finally:  # a loss cancels it
            said.put(leader.is_lost)

    said, function = SimpleQueue(), lead if kind == "blocking" else lead_in_trio
    with open_face(kind, etcd.url) as call:
        job = call(lambda client: client.run_as_leader("x", function, grace=10 * SECONDS))
        key, is_lost = said.get(timeout=SECONDS)
        assert not is_lost
        if ending != "close":
            job.stop() if ending == "stop" else etcd.client.delete(key)
            assert said.get(timeout=SECONDS) is True
    assert ending != "close" or said.get_nowait() is True
