"""`ask_all` asks concurrently, and leaves out what has failed or was not waited for."""

import pytest
import trio

from trioetcd.wire.support.fan_out import ask_all


async def respond_after(seconds):
    await trio.sleep(seconds)
    if seconds == 2:
        raise KeyError(seconds)
    return f"after {seconds}"


async def test_all_are_asked_at_once_and_responses_keep_the_order_of_targets(autojump_clock):
    responses = await ask_all([3, 1, 3], respond_after)
    assert list(responses.items()) == [(3, "after 3"), (1, "after 1")]
    assert trio.current_time() == 3


async def test_only_the_named_errors_are_ignored(autojump_clock):
    assert await ask_all([1, 2], respond_after, ignoring=(KeyError,)) == {1: "after 1"}
    with pytest.raises(ExceptionGroup) as raised:
        await ask_all([1, 2], respond_after, ignoring=(ValueError,))
    assert raised.group_contains(KeyError)


async def test_enough_responses_cancel_the_remaining_calls(autojump_clock):
    responses = await ask_all([9, 1, 3], respond_after, until=lambda so_far: len(so_far) == 2)
    assert (list(responses), trio.current_time()) == ([1, 3], 3)


async def test_responses_can_be_returned_in_the_order_of_their_arrival(autojump_clock):
    assert list(await ask_all([9, 1, 3], respond_after, fastest_first=True)) == [1, 3, 9]
