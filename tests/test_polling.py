"""The polling helpers return a condition's result, and fail when their time is over."""

from unittest.mock import AsyncMock, Mock

import pytest
import trio

from tests.polling import NotInTime, retry, until, wait_until


@pytest.mark.parametrize("kind", [Mock, AsyncMock])
async def test_until_polls_at_its_interval_until_its_timeout(kind, autojump_clock):
    assert await until(kind(side_effect=[None, 0, "found"]), interval=2) == "found"
    assert trio.current_time() == 4
    with pytest.raises(NotInTime, match="not within 3 s: a leader"):
        await until(kind(return_value=False), 3, "a leader")
    assert trio.current_time() == 7


def test_wait_until_returns_the_result_or_describes_the_failure():
    assert wait_until(Mock(side_effect=[None, "found"]), interval=0) == "found"
    with pytest.raises(NotInTime, match="the log"):
        wait_until(lambda: False, 0, lambda: "the log")


def test_retry_repeats_only_after_the_given_errors_and_in_time():
    assert retry(Mock(side_effect=[KeyError, 0]), KeyError, interval=0) == 0
    with pytest.raises(IndexError):
        retry(Mock(side_effect=[IndexError, 0]), KeyError)
    with pytest.raises(KeyError):
        retry(Mock(side_effect=[KeyError, 0]), KeyError, 0)
