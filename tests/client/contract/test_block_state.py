"""The state machine's rules hold after every order of its events."""

from __future__ import annotations

from itertools import permutations

import pytest

from trioetcd import LeaseLost
from trioetcd.client.bridge.block_state import Activity, BlockState, Release

LEASE = 7


@pytest.mark.parametrize("is_cancellable", [False, True])
@pytest.mark.parametrize("error", [None, KeyError(), LeaseLost(LEASE), LeaseLost(LEASE + 1)])
def test_every_order_of_events(error, is_cancellable):
    cancellation, failure = KeyboardInterrupt(), LeaseLost(LEASE)
    events = {"lose": [0], "cancel": [cancellation], "end": [error], "close": []}
    for order in permutations(events):
        state, seen = BlockState(is_cancellable=is_cancellable), []
        state.enter(LEASE)
        assert not state.refuses(Activity.WORKING, (), 1e9)
        for event in order:
            getattr(state, event)(*events[event])
            seen.append(event)
            assert (state.release is None) == (seen == ["lose"])
            assert state.refuses(Activity.WORKING, (), 0) == (seen[0] == "lose")
            assert state.cancels(Activity.WORKING, 0) == (seen[0] == "lose")
            assert not state.cancels(Activity.UNWINDING, 0)
            is_success = error is None and seen in (["end"], ["end", "lose"])
            assert (state.release is Release.RETURN) == is_success
            assert (state.outcome(failure) is cancellation) == ("cancel" in seen)
