"""The state machine's rules hold after every order of its events."""

from itertools import permutations, product

import pytest

from trioetcd import LeaseLost
from trioetcd.client.bridge.block_state import CLEANUP_SECONDS, Activity, BlockState, Phase, Release

LEASE = 7
WORKING, UNWINDING, HELPING = Activity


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


def block(*, is_lost=True, lease=LEASE, is_cancellable=True, background=None) -> BlockState:
    state = BlockState(background, is_cancellable=is_cancellable)
    state.lose(50)  # nothing is held yet
    assert (state.phase, state.release) == (Phase.ENTERING, None)
    state.enter(lease)
    if is_lost:
        state.lose(100)
        state.lose(105)  # only the first report counts
    assert state.phase is (Phase.LOST if is_lost else Phase.HELD)
    return state


@pytest.mark.parametrize("has_ended", [False, True])
@pytest.mark.parametrize("seconds", [CLEANUP_SECONDS - 0.1, CLEANUP_SECONDS])
def test_a_lost_block_may_clean_up_for_a_while_but_not_work(seconds, has_ended):
    state, now = block(), 100 + seconds
    if has_ended:
        state.end(None)
    is_overdue = seconds == CLEANUP_SECONDS and not has_ended
    assert [state.cancels(task, now) for task in Activity] == [True, is_overdue, False]
    for caller, other in product(Activity, repeat=2):
        may_be_work = caller is WORKING or (caller, other) == (HELPING, WORKING)
        assert state.refuses(caller, [UNWINDING, other], now) == (may_be_work or is_overdue)


@pytest.mark.parametrize(
    ("error", "if_held", "if_lost"),
    [
        (None, Release.RETURN, Release.CANCEL),
        (KeyError(), Release.RAISE, Release.RAISE),
        (LeaseLost(LEASE), Release.RAISE, Release.CANCEL),
        (LeaseLost(LEASE + 1), Release.RAISE, Release.RAISE),
        (ExceptionGroup("", [LeaseLost(LEASE)] * 2), Release.RAISE, Release.CANCEL),
        (ExceptionGroup("", [LeaseLost(LEASE), KeyError()]), Release.RAISE, Release.RAISE),
        (KeyboardInterrupt(), Release.ABANDON, Release.ABANDON),
    ],
)
def test_the_end_of_the_body_decides_how_the_manager_exits(error, if_held, if_lost):
    for is_lost, failure in product((False, True), (None, OSError())):
        state = block(is_lost=is_lost)
        state.end(error)
        assert state.release is (if_lost if is_lost else if_held)
        assert state.outcome(failure) is (error if if_held is Release.ABANDON else failure)
        state.close()
        assert (state.release, state.outcome(failure)) == (Release.ABANDON, error or failure)


@pytest.mark.parametrize("is_hidden", [False, True])
@pytest.mark.parametrize("is_background", [False, True])
def test_a_refused_call_hides_no_interrupt_and_revives_no_earlier_one(is_background, is_hidden):
    interrupt, first, second = KeyboardInterrupt(), LeaseLost(LEASE), LeaseLost(LEASE)
    second.__context__, first.__context__ = first, interrupt
    state = block(background=interrupt if is_background else None)
    state.end(second if is_hidden else interrupt)
    assert state.outcome(None) is (None if is_hidden and is_background else interrupt)


def test_only_a_lost_block_without_a_lease_exits_under_a_body_that_cannot_be_cancelled():
    for is_lost, lease, is_cancellable in product((False, True), (0, LEASE), (False, True)):
        state = block(is_lost=is_lost, lease=lease, is_cancellable=is_cancellable)
        exits = (is_lost, lease, is_cancellable) == (True, 0, False)
        assert state.release is (Release.CANCEL if exits else None)
        state.end(error := KeyError())
        assert state.outcome(None) is (error if exits else None)
