"""What a member's process needs from the operating system: systemd's socket, and a clock."""

import os
import socket
import time
from contextlib import suppress

import trio

from trioetcd.wire.support.portability import os_sockets


def notify_systemd(state: str) -> None:
    """Send "READY=1" or "STOPPING=1"; does nothing unless systemd expects it.  See sd_notify(3)."""
    path = os.environ.get("NOTIFY_SOCKET")
    if not path:
        return
    if path.startswith("@"):
        path = "\0" + path[1:]
    with suppress(OSError), socket.socket(os_sockets.unix_family(), socket.SOCK_DGRAM) as sending:
        sending.connect(path)
        sending.sendall(state.encode())


class ProcessClock(trio.abc.Clock):
    """The system's monotonic clock, read without a Python-level call.

    Trio's own clock adds a random offset, which exposes programs that confuse it with other clocks.
    A member reads the clock a dozen times for a write.
    """

    current_time = staticmethod(time.perf_counter)

    def start_clock(self) -> None:
        """The system's clock is already running."""

    def deadline_to_sleep_time(self, deadline: float) -> float:
        return deadline - time.perf_counter()
