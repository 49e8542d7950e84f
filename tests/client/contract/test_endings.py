"""Blocks and clients that end in unusual ways, and what they leave in the process."""

import asyncio
import gc
import signal
import threading
import weakref
from contextlib import ExitStack, nullcontext, suppress
from contextvars import ContextVar
from itertools import count

import pytest
import trio

from tests.client.contract.hosts import LineTracer
from tests.client.contract.scenario import TTL
from tests.client.lifecycle.process import PATIENCE_SECONDS
from tests.polling import wait_until
from trioetcd import aio, blocking
from trioetcd.blocking import reopening
from trioetcd.client.bridge import thread
from trioetcd.client.recipes.blocks import RequiredBlock
from trioetcd.client.recipes.cache import Cache

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("where", ["its Trio thread", "another Trio run", "a plain thread"])
@pytest.mark.parametrize("block", ["lock", "client"])
def test_a_generator_is_closed_on_any_thread(etcd, where, block):
    def rows():
        with client.lock("a", ttl=TTL) if block == "lock" else client:
            yield block == "lock" or client.lock("a", ttl=TTL).acquire()

    async def close():
        source.close()

    with ExitStack() as stack:
        client = stack.enter_context(blocking.open_client(etcd.url))
        next(source := rows())
        if where == "its Trio thread":
            client._portal.loop.token.run_sync_soon(source.close)
        elif where == "another Trio run":
            trio.run(close)
        else:
            threading.Thread(target=source.close).start()
        wait_until(lambda: not etcd.client.leases(), PATIENCE_SECONDS, interval=0.02)


def test_a_block_without_a_statement_stays_open(etcd_client, etcd, monkeypatch):
    monkeypatch.setattr(thread, "REVIEW_SECONDS", 0)
    with blocking.open_client(etcd.url) as client, client.lock("a"):
        client.lock("b").acquire()
        ExitStack().enter_context(client.lock("c"))
        lock = client.lock("d")
        assert hasattr(lock, "__exit__")
        lock.__enter__()
        with ExitStack() as stack:
            stack.enter_context(client.lock("e"))
            stack.pop_all()
        leave = (lock := client.lock("f")).__exit__  # as ExitStack does since Python 3.15
        lock.__enter__()
        del leave
        gc.collect()
        assert [len(client.leases()) for _ in range(10)] == [6] * 10


def test_the_warning_about_an_unused_block_has_no_points(caplog):
    blocks, lines = [RequiredBlock("a lock", nullcontext)], count()
    with LineTracer(lambda: next(lines)):
        blocks.clear()
    assert "never entered" in caplog.text
    assert next(lines) == 0


@pytest.mark.parametrize("closes", [False, True])
def test_a_clients_own_block_is_interrupted_at_every_line(etcd, closes, monkeypatch):
    def on_line():
        if next(lines) == point:
            if closes:
                client.close()
            raise KeyboardInterrupt

    before, kept = set(threading.enumerate()), []
    for point in count():
        # Unlike a signal handler, a tracer can raise just before a `with` releases its lock.
        monkeypatch.setattr(reopening, "switch_lock", threading.RLock())
        client, lines = blocking.open_client(etcd.url), count()
        with suppress(KeyboardInterrupt), LineTracer(on_line):
            with client:
                kept.append(client)
            assert next(lines) <= point, "the exception was swallowed"
            break
    gc.collect()
    wait_until(
        lambda: all(one.name != "trioetcd" for one in set(threading.enumerate()) - before),
        PATIENCE_SECONDS,
        interval=0.02,
    )


def test_a_refused_call_in_a_finally_clause_does_not_hide_ctrl_c(etcd_client):
    with pytest.raises(KeyboardInterrupt), next(etcd_client.terms("a")) as leader:  # noqa: PT012
        try:
            leader.lease._lose("planted")
            raise KeyboardInterrupt
        finally:
            etcd_client.put("a", "")


def test_a_failed_cache_refuses_the_calls_of_its_block(etcd_client, monkeypatch):
    with pytest.raises(ZeroDivisionError), etcd_client.cache("a"):  # noqa: PT012
        monkeypatch.setattr(Cache, "_take", lambda *_: 1 / 0)
        etcd_client.put("a", "")
        next(etcd_client.watch("never"))


def test_a_blocking_call_leaves_the_signal_handlers_alone(etcd_client):
    def install(_):
        assert signal.signal(signal.SIGINT, print) is before

    before = signal.getsignal(signal.SIGINT)
    try:
        etcd_client.stm(install)
        assert signal.getsignal(signal.SIGINT) is print
    finally:
        signal.signal(signal.SIGINT, before)


def test_ctrl_c_under_asyncio_run_waits_for_the_end_of_trios_step(etcd):
    async def in_step():
        signal.raise_signal(signal.SIGINT)
        signal.raise_signal(signal.SIGINT)
        seen.append("the end of the step")

    async def main():
        async with aio.open_client(etcd.url) as client, client.lock("a"):
            await aio.run(in_step)

    seen, before = [], signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        runner = asyncio.Runner(loop_factory=asyncio.SelectorEventLoop)
        with pytest.raises(KeyboardInterrupt), runner:
            runner.run(main())
    finally:
        signal.signal(signal.SIGINT, before)
    assert (seen, etcd.client.leases()) == (["the end of the step"], [])


@pytest.mark.parametrize("has_neighbour", [False, True])
def test_a_closed_asyncio_client_leaves_nothing(etcd, has_neighbour):
    class Request: ...

    current, alive = ContextVar("request"), weakref.WeakSet()

    async def handle():
        current.set(request := Request())
        async with aio.open_client(etcd.url) as client, client.lock("a"):
            alive.update([request, client._target])
            if not has_neighbour:
                alive.add(trio.lowlevel.current_trio_token())

    async def main():
        async with aio.open_client(etcd.url) if has_neighbour else asyncio.timeout(None):
            for _ in range(5):
                await asyncio.create_task(handle())
            await asyncio.sleep(0)
            gc.collect()
            assert list(alive) == []

    with asyncio.Runner(loop_factory=asyncio.SelectorEventLoop) as runner:
        runner.run(main())
