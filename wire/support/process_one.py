"""Lets SIGTERM and SIGINT end process 1, as which a container's command runs.

The kernel discards a signal for process 1 unless the process handles or blocks it.  This module is
imported before all others, so it does not even import `signal`.
"""

import _signal  # type: ignore[import-not-found]
import os

_SIGNALS = (_signal.SIGTERM, _signal.SIGINT)


def exit_on_signals() -> None:
    """In process 1, exit on these signals, also if one has arrived since `hold_signals`."""
    if os.getpid() == 1:
        for number in _SIGNALS:
            _signal.signal(number, exit_at_once)
        _signal.pthread_sigmask(_signal.SIG_UNBLOCK, _SIGNALS)


def hold_signals() -> None:
    """In process 1, keep the signals pending across an `exec`, which resets their handlers."""
    if os.getpid() == 1:
        _signal.pthread_sigmask(_signal.SIG_BLOCK, _SIGNALS)


def exit_at_once(number: int, frame: object) -> None:
    """A handler that exits with the status that a shell reports for the signal."""
    os._exit(128 + number)
