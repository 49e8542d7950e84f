"""Each block, on each client, with a fault at each point.  Only Trio's outcomes are allowed."""

import gc
from functools import cache

import pytest

from tests.client.contract.hosts import (
    CANCELLERS,
    WRAPPERS,
    AsyncioHost,
    BlockingHost,
    SoftLimit,
    TrioHost,
    careless,
)
from tests.client.contract.scenario import BLOCKS, LOSABLE, pause, put, stm, try_lock
from tests.client.contract.sweep import BOTH, CANCEL, CLOSE, LOSS, outcomes

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _short_pauses(monkeypatch):
    monkeypatch.setattr("trioetcd.client.bridge.asyncio_body.RECHECK_SECONDS", [0.01])
    monkeypatch.setattr("trioetcd.client.bridge.thread.REVIEW_SECONDS", 0.01)


@pytest.fixture(autouse=True, scope="module")
def _collect_garbage():
    """Blocks that were interrupted before their entry must not log warnings in other tests."""
    yield
    gc.collect()


@cache
def oracle(block):
    return outcomes(TrioHost(), block, put, CANCEL, *[LOSS] * (block in LOSABLE))


def compare(host, block, step, *all_faults):
    assert outcomes(host, block, step, *all_faults) <= oracle(block)


@pytest.mark.parametrize("step", [put, try_lock, stm, pause])
def test_trio(step):
    compare(TrioHost(), "lock", step, CANCEL, LOSS, BOTH[1])


@pytest.mark.parametrize("canceller", CANCELLERS)
@pytest.mark.parametrize("block", BLOCKS)
def test_asyncio_with_a_cancellation(block, canceller):
    compare(AsyncioHost(canceller=canceller), block, put, CANCEL)


@pytest.mark.parametrize("block", LOSABLE)
def test_asyncio_with_a_loss(block):
    compare(AsyncioHost(), block, put, LOSS, BOTH[1])


@pytest.mark.parametrize("step", [put, try_lock, stm, pause])
def test_asyncio_with_a_dropped_cancellation(step):
    compare(AsyncioHost(careless), "term", step, LOSS)


@pytest.mark.parametrize("step", [put, try_lock, stm, pause])
@pytest.mark.parametrize("wrapper", WRAPPERS)
def test_asyncio_with_wrapped_calls(wrapper, step):
    compare(AsyncioHost(wrapper), "lease", step, LOSS, CANCEL)


@pytest.mark.parametrize("canceller", CANCELLERS)
@pytest.mark.parametrize("step", [put, pause])
@pytest.mark.parametrize("wrapper", WRAPPERS)
def test_asyncio_with_a_loss_and_a_cancellation(wrapper, step, canceller):
    compare(AsyncioHost(wrapper, canceller), "lease", step, *BOTH)


@pytest.mark.parametrize("block", BLOCKS)
def test_blocking_with_ctrl_c(etcd, block):
    compare(BlockingHost(etcd), block, put, CANCEL)


@pytest.mark.parametrize(("block", "step"), [("lock", put), ("lease", stm)])
def test_blocking_with_a_handlers_error(etcd, block, step):
    compare(BlockingHost(etcd, SoftLimit), block, step, CANCEL)


@pytest.mark.parametrize("block", ["lock", "term"])
def test_blocking_with_a_loss(etcd, block):
    compare(BlockingHost(etcd), block, put, LOSS, BOTH[1])


@pytest.mark.parametrize(("block", "step"), [("lock", put), ("cache", stm)])
def test_blocking_with_close_in_a_handler(etcd, block, step):
    compare(BlockingHost(etcd, SystemExit), block, step, CLOSE)
