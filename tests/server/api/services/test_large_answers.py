"""What one step of the event loop copies while a large list is answered: counted in bytes."""

import tracemalloc
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
import trio

from tests.seams import open_node
from tests.server.api.pipeline.large_reads import ask, connected
from tests.server.node.caller import Caller
from trioetcd.server.api.observe.interceptors import HandlingTimes, observe
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.running_node import RunningNode
from trioetcd.wire.pb import etcdserverpb as pb

KEYS, VALUE = 10_000, bytes(2000)  # 20 MB together
SLICE_BYTES = 8 << 20  # a step reads a thousand keys and joins them


class Allocations(trio.abc.Instrument):
    """The most bytes that one step of a task had newly allocated at any moment of it."""

    def __init__(self) -> None:
        self.most = 0
        self._before = 0

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        tracemalloc.reset_peak()
        self._before, _ = tracemalloc.get_traced_memory()

    def after_task_step(self, task: trio.lowlevel.Task) -> None:
        self.most = max(self.most, tracemalloc.get_traced_memory()[1] - self._before)


@contextmanager
def allocations() -> Iterator[Allocations]:
    counted = Allocations()
    tracemalloc.start()
    trio.lowlevel.add_instrument(counted)
    try:
        yield counted
    finally:
        trio.lowlevel.remove_instrument(counted)
        tracemalloc.stop()


async def fill(node: RunningNode) -> None:
    caller = Caller(node)
    for start in range(0, KEYS, 100):
        request = pb.TxnRequest()
        for number in range(start, start + 100):
            put = request.success.add().request_put
            put.key, put.value = b"k%05d" % number, VALUE
        await caller.call("/etcdserverpb.KV/Txn", request, pb.TxnResponse)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("slow_seconds", "is_observed"),
    [(100.0, False), (0.0, False), (0.0, True)],
    ids=["not logged", "logged", "observed"],
)
async def test_a_large_list_is_never_copied_as_a_whole(
    slow_seconds: float, is_observed: bool
) -> None:
    async with open_node(NodeSettings()) as node:
        await fill(node)
        node.parts.slow.apply_seconds = slow_seconds
        if is_observed:
            times = HandlingTimes()
            times.expect(node.registry)
            observe(node.registry, times)
        async with connected(node) as peer:
            with allocations() as counted:
                await ask(peer, 1)
            assert node.parts.reads.long_inbox.unanswered == 0
            assert node.parts.slow.listings == (not slow_seconds)
    assert KEYS * len(VALUE) > 2 * SLICE_BYTES
    assert 1 << 20 < counted.most < SLICE_BYTES
