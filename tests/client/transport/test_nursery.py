"""An exception in the program's own code fails what needed that code, and never the client."""

import asyncio
import dataclasses
import subprocess
import sys
from queue import SimpleQueue
from unittest.mock import Mock

import pytest
import trio

from tests.client.transport import logins
from tests.client.transport.logins import Broken, client_with_password_function, fail
from tests.seams import open_client, open_node
from trioetcd import blocking
from trioetcd.errors import LeaseLost, NoAnswer
from trioetcd.server.node.embedded_node import INSIDE, serve_clients
from trioetcd.wire.net.memory_network import MemoryNetwork


async def test_a_call_raises_the_error_of_the_password_function(autojump_clock):
    async with client_with_password_function() as (client, fail_logins):
        fail_logins(1)
        with pytest.raises(Broken):
            await client.get("a")


async def test_a_lease_survives_one_failed_login(autojump_clock, caplog):
    async with client_with_password_function() as (client, fail_logins), client.lease(6):
        fail_logins(1)
        await trio.sleep(10)
    assert "on purpose" in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize("block", [lambda one: one.lease(6), lambda one: one.lock("a", ttl=6)])
async def test_a_lease_is_lost_with_the_cause_if_logins_keep_failing(block, autojump_clock):
    async with client_with_password_function() as (client, fail_logins):
        with pytest.raises(LeaseLost, match="on purpose") as lost:  # noqa: PT012
            async with block(client):
                fail_logins(100)
                await trio.sleep(10)
        assert isinstance(lost.value.__cause__, Broken)


@pytest.mark.slow
async def test_background_work_continues_after_failed_logins(autojump_clock):
    async def note(job):
        seen.add(type(job).__name__)

    seen = set()
    async with client_with_password_function() as (client, fail_logins):
        client.run_on_schedule("report", note, every=5)
        client.queue("jobs").run_worker(note)
        await trio.sleep(1)
        fail_logins(1000)
        await trio.sleep(30)
        fail_logins(0)
        seen.clear()
        await client.queue("jobs").put("a")
        await trio.sleep(30)
        assert seen == {"Run", "Job"}


@pytest.mark.parametrize("method", ["connect", "receive_some"])
async def test_a_call_fails_with_the_error_of_a_custom_network(method, autojump_clock):
    class Network(MemoryNetwork):
        async def connect(self, address):
            stream = fail() if method == "connect" else await super().connect(address)
            if method:
                stream.receive_some = fail
            return stream

    network = Network()
    async with (
        open_node() as node,
        serve_clients(node, INSIDE, network=network),
        open_client(INSIDE, network=network) as client,
    ):
        with pytest.raises(NoAnswer, match="on purpose"):
            await client.get("a")
        method = ""
        await client.put("a", "1")


@pytest.mark.slow
async def test_the_client_survives_failing_jobs_clocks_and_validators(autojump_clock, caplog):
    async def job(_):
        fail()

    @dataclasses.dataclass
    class Config:
        size: int = 0

        def __post_init__(self):
            if self.size:
                fail()

    async with open_node() as node, node.client() as client:
        client.run_on_schedule("bad-job", job, every=1)
        client.run_on_schedule("bad-clock", job, every=1, clock=fail)
        client.queue("bad-worker").run_worker(job)
        await client.queue("bad-worker").put("a")
        with pytest.raises(Broken):
            await client.stm(job)
        async with client.settings("config/", Config) as config:
            await client.put("config/size", 1)
            await trio.sleep(3)
            assert "on purpose" in str(config.error)
        await client.put("a", "1")
    assert all(name in caplog.text for name in ("bad-job", "bad-clock", "bad-worker"))


@pytest.mark.slow
def test_the_first_lookup_imports_nothing_that_a_fork_could_interrupt():
    program = """if True:
        import contextlib, socket, sys, trioetcd.blocking
        unused = socket.socket()
        unused.bind(("127.0.0.1", 0))
        client = trioetcd.blocking.open_client(f"localhost:{unused.getsockname()[1]}")
        before = set(sys.modules)
        with contextlib.suppress(trioetcd.NoAnswer):
            client.get("a")
        print(sorted(set(sys.modules) - before))
    """
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "[]\n"


@pytest.mark.slow
@pytest.mark.parametrize("error", [SystemExit("no secret"), asyncio.CancelledError()], ids=repr)
async def test_a_background_login_cannot_exit_the_program(error, autojump_clock, monkeypatch):
    monkeypatch.setattr(logins, "fail", Mock(side_effect=error))
    async with client_with_password_function() as (client, fail_logins):
        with pytest.raises(LeaseLost, match=type(error).__name__):  # noqa: PT012
            async with client.lock("a", ttl=6):
                fail_logins(100)
                await trio.sleep(10)


@pytest.mark.parametrize("block", ["lock", "watch", "cache"])
def test_an_exit_while_a_block_is_entered_reaches_the_blocking_caller(block, etcd_server):
    password = Mock(side_effect=[SystemExit("no secret"), "secret"])
    with blocking.open_client(*etcd_server.urls, user="root", password=password) as client:
        with pytest.raises(SystemExit), getattr(client, block)("a"):
            pass
        assert client.get("a") is None


def test_a_watch_continues_after_any_exception_of_its_callback(etcd_server):
    raised, errors = [Broken(), SystemExit(1), asyncio.CancelledError()], SimpleQueue()
    with (
        blocking.open_client(*etcd_server.urls) as client,
        client.watch_callback(Mock(side_effect=raised), "a", on_error=errors.put),
    ):
        for error in raised:
            client.put("a", "")
            reported = errors.get(timeout=30)
            assert error in (reported, reported.__cause__)
