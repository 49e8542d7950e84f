"""Every duration of a recipe may be a `timedelta`."""

import re
from datetime import timedelta

import pytest
import trio

from tests.architecture.source import ROOT
from trioetcd import NotAcquired, blocking, open_node

MINUTE = timedelta(minutes=1)
BLOCKS = {
    "lock": lambda client, **named: client.lock("l", **named),
    "leadership": lambda client, **named: client.leadership("l", **named),
    "reader": lambda client, **named: client.read_lock("l", **named),
    "writer": lambda client, **named: client.write_lock("l", **named),
    "semaphore": lambda client, **named: client.semaphore("l", 1, **named),
    "barrier": lambda client, **named: client.double_barrier("b", 2).inside(**named),
    "queue": lambda client, **named: client.queue("q").take(**named),
}


@pytest.mark.parametrize("kind", BLOCKS)
async def test_a_block_waits_for_a_timedelta(autojump_clock, kind):
    async with open_node() as node, node.client() as client, client.semaphore("l", 1):
        began = trio.current_time()
        with pytest.raises(NotAcquired):
            async with BLOCKS[kind](client, ttl=MINUTE, wait=timedelta(seconds=3)):
                pass
        assert trio.current_time() - began == pytest.approx(3, abs=0.5)


def test_the_blocking_client_takes_a_timedelta_as_a_timeout(etcd):
    with blocking.open_client(etcd.url, timeout=MINUTE) as client, blocking.timeout(MINUTE):
        assert client.with_timeout(MINUTE).lock("l", wait=MINUTE).acquire()
        assert not client.lock("l").acquire(timedelta(0))


def test_no_method_takes_only_a_number_of_seconds():
    methods = (ROOT / "trioetcd/blocking/interface.pyi").read_text("utf-8")
    found = re.findall(r"def (\w+)\([^)]*: float(?! \| timedelta)", methods)
    assert found == []
