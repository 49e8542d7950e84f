"""A check in a second process ends with its command, and its result is never lost."""

import multiprocessing
import os
import signal
from contextlib import suppress

import pytest

from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.util.second_process import begun


def fail() -> None:
    raise ValueError("row 7")


@pytest.mark.slow
def test_what_the_check_raises_is_raised_by_each_wait():
    with begun(fail) as check:
        for _ in range(2):
            with pytest.raises(ValueError, match="row 7"):
                check()
    with begun(lambda: None) as check:
        check()


def test_a_killed_check_has_not_succeeded():
    with (
        begun(lambda: os.kill(os.getpid(), signal.SIGKILL)) as check,
        pytest.raises(CommandFailed, match="was killed"),
    ):
        check()


def test_the_process_ends_with_the_command():
    with suppress(KeyError), begun(signal.pause):
        assert multiprocessing.active_children()
        raise KeyError
    assert not multiprocessing.active_children()
