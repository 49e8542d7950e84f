"""For scripts in which something happens to processes, and all is to be well again in time."""

import subprocess
import time
from collections.abc import Callable

from tests.polling import NotInTime, wait_until

LOOK_SECONDS = 0.2  # between two looks


class NotGotOver(Exception):
    """A misfortune after which not all is well again in time."""


class StillUnwell(NotGotOver, NotInTime):
    """Nothing wrong was seen, but the time is over."""


def until(what: str, holds: Callable[[], bool], most: float, logs: Callable[[], str]) -> float:
    """Look until it `holds`, while some may be down; the seconds that it took.

    Raises:
        StillUnwell: it took more than `most`; with the `logs`.
    """

    def holds_yet() -> bool:
        try:
            return holds()
        except OSError, subprocess.SubprocessError, ValueError, KeyError:
            return False  # a process is down

    began = time.monotonic()
    try:
        wait_until(holds_yet, most, what, interval=LOOK_SECONDS)
    except NotInTime as error:
        raise StillUnwell(f"{error}\n{logs()}") from None
    return time.monotonic() - began
