"""For each rule of the contract, the sweep over all points notices a bug that breaks it."""

import pytest

from tests.client.contract import hosts, scenario
from tests.client.contract.hosts import AsyncioHost, BlockingHost
from tests.client.contract.scenario import pause, put
from tests.client.contract.sweep import BOTH, CANCEL, LOSS, outcomes
from trioetcd.client.bridge.block_state import BlockState
from trioetcd.client.bridge.guest import Answer

pytestmark = [pytest.mark.slow, pytest.mark.core]

ALWAYS_NONE = property(lambda _: None, lambda *_: None)


@pytest.fixture(autouse=True)
def _impatience(monkeypatch):
    for module in (hosts, scenario):
        monkeypatch.setattr(module, "PATIENCE_SECONDS", 1)


@pytest.mark.parametrize(("decision", "step"), [("refuses", put), ("cancels", pause)])
def test_a_loss_that_is_reported_only_once(monkeypatch, decision, step):
    monkeypatch.setattr(BlockState, decision, lambda *_: False)
    with pytest.raises(AssertionError, match="missed the loss"):
        outcomes(AsyncioHost(hosts.careless), "lock", step, LOSS)


def test_a_cancellation_without_its_message(monkeypatch):
    monkeypatch.setattr(Answer, "_message", ALWAYS_NONE)
    with pytest.raises(AssertionError, match="cancellation is lost"):
        outcomes(AsyncioHost(canceller="anyio"), "lock", put, CANCEL)


def test_an_error_in_place_of_a_cancellation(monkeypatch):
    monkeypatch.setattr(BlockState, "outcome", lambda state, failure: failure or state.cancellation)
    with pytest.raises(AssertionError, match="cancellation is lost"):
        outcomes(AsyncioHost(), "lock", put, *BOTH)


def test_a_release_that_depends_on_the_exit(monkeypatch, etcd):
    monkeypatch.setattr("trioetcd.client.bridge.thread.REVIEW_SECONDS", scenario.TTL)
    with pytest.raises(AssertionError, match="outlived its block"):
        outcomes(BlockingHost(etcd), "lease", pause, CANCEL)
