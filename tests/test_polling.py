"""The polling helpers return a condition's result, and fail when their time is over."""

from unittest.mock import AsyncMock, Mock

import pytest
import trio

from tests.polling import NotInTime, retry, until, wait_until
from tests.sim.checks.violations import LostWrite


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
    with pytest.raises(NotInTime, match="KeyError"):
        retry(Mock(side_effect=[KeyError, 0]), KeyError, 0)


@pytest.mark.parametrize(
    "error", [AssertionError(), LostWrite(), ExceptionGroup("", [LostWrite()])]
)
async def test_no_helper_waits_for_a_failed_check_to_pass(error, autojump_clock):
    with pytest.raises(type(error)):
        retry(Mock(side_effect=[error, 1]), Exception)
    with pytest.raises(type(error)):
        wait_until(Mock(side_effect=[error, 1]))
    with pytest.raises(type(error)):
        await until(Mock(side_effect=[error, 1]))
