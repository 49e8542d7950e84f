"""For parts.py: runs a member, and counts where its event loop's CPU time goes.

    python -m scripts.bench.cpu.sampler FOLDER serve --data-dir=…

The kernel sends a signal for every few milliseconds of CPU time that the main thread has
used; time that it waits, and other threads, do not count.  The handler finds the innermost function
that has a part in `part_table.py`, and counts it in a file that is mapped into memory.  So
the counts are complete at any time, however the member ends.

Python runs the handler at the next call, or the next round of a loop.  So what a function does just
before it calls another one may be counted there.
"""

import ctypes
import mmap
import os
import runpy
import signal
import struct
import sys
from collections import Counter
from pathlib import Path
from types import CodeType, FrameType

from scripts.bench.cpu.part_table import CALLER, REST, part_of, place_of

INTERVAL_NANOSECONDS = 1_000_000  # of CPU time; the kernel looks once per tick of its clock
MAX_PLACES = 8192  # that are told apart; further ones are counted as the first
COUNT_BYTES = 8
CLOCK_THREAD_CPUTIME_ID = 3


class Samples:
    """The counts of one process, in two files: numbers, and the places that they belong to.

    A place is a line `part`, tab, `innermost function of ours`.
    """

    def __init__(self, folder: Path) -> None:
        numbers, self._names = _files(folder, os.getpid())
        numbers.write_bytes(bytes(COUNT_BYTES * MAX_PLACES))
        with open(numbers, "r+b") as file:
            self._counts = memoryview(mmap.mmap(file.fileno(), 0)).cast("Q")
        self._names.write_text(f"{REST}\tothers\n")
        # By the identities of code objects, whose own hashes take long; `_codes` keeps them alive.
        self._codes: list[CodeType] = []
        self._parts: dict[int, str | None] = {}
        self._places: dict[tuple[int, int], int] = {}
        self._is_busy = False

    def take(self, _: int, frame: FrameType | None) -> None:
        """Handle the signal; one that comes meanwhile is dropped."""
        if self._is_busy:
            return
        self._is_busy = True
        parts, innermost = self._parts, None
        while frame is not None:
            code = frame.f_code
            if id(code) not in parts:
                self._codes.append(code)
                parts[id(code)] = part_of(place_of(code.co_filename, code.co_qualname))
            part = parts[id(code)]
            if part is not None:
                innermost = innermost or code
                if part is not CALLER:
                    place = self._places.get((id(innermost), id(code)))
                    self._counts[self._enter(innermost, code) if place is None else place] += 1
                    break
            frame = frame.f_back
        else:
            self._counts[0] += 1
        self._is_busy = False

    def _enter(self, innermost: CodeType, counted: CodeType) -> int:
        """Give a place that is seen for the first time its number."""
        number = len(self._places) + 1
        if number >= MAX_PLACES:
            return 0
        self._places[id(innermost), id(counted)] = number
        function = place_of(innermost.co_filename, innermost.co_qualname)
        with open(self._names, "a") as file:
            file.write(f"{self._parts[id(counted)]}\t{function}\n")
        return number


def read_samples(folder: Path, process: int) -> Counter[tuple[str, str]]:
    """How often each part and function has been seen, in a process that may still run."""
    numbers, names = (file.read_bytes() for file in _files(folder, process))
    counted: Counter[tuple[str, str]] = Counter()
    for line, (count,) in zip(
        names.decode().splitlines(), struct.iter_unpack("Q", numbers), strict=False
    ):
        part, _, function = line.partition("\t")
        counted[part, function] += count
    return counted


def _files(folder: Path, process: int) -> tuple[Path, Path]:
    return folder / f"{process}.counts", folder / f"{process}.places"


class _TimerSpec(ctypes.Structure):
    """`struct itimerspec`."""

    _fields_ = [(name, ctypes.c_long) for name in ("every_s", "every_ns", "first_s", "first_ns")]


class _SignalEvent(ctypes.Structure):
    """`struct sigevent` of Linux; a `notify` of 0 asks for the signal."""

    _fields_ = [
        ("value", ctypes.c_void_p),
        ("signal", ctypes.c_int),
        ("notify", ctypes.c_int),
        ("unused", ctypes.c_byte * 48),
    ]


def start_timer() -> None:
    """Have SIGPROF sent as this thread uses CPU time; `setitimer` counts all threads."""
    libc, timer = ctypes.CDLL(None, use_errno=True), ctypes.c_void_p()
    event = _SignalEvent(None, signal.SIGPROF, 0)
    spec = _TimerSpec(0, INTERVAL_NANOSECONDS, 0, INTERVAL_NANOSECONDS)
    if libc.timer_create(
        CLOCK_THREAD_CPUTIME_ID, ctypes.byref(event), ctypes.byref(timer)
    ) or libc.timer_settime(timer, 0, ctypes.byref(spec), None):
        raise OSError(ctypes.get_errno(), "no timer for CPU time")


def no_wakeup(descriptor: int, *, warn_on_full_buffer: bool = True) -> int:
    """Stands in for `signal.set_wakeup_fd`, by which each sample would cost a pass of Trio's loop.

    The signals that end a member still do so: Trio's handler for them wakes the loop itself.
    """
    return -1


def main() -> None:
    _, folder, *arguments = sys.argv
    signal.set_wakeup_fd = no_wakeup
    signal.signal(signal.SIGPROF, Samples(Path(folder)).take)
    start_timer()
    sys.argv = ["trioetcd", *arguments]
    runpy.run_module("trioetcd", run_name="__main__")


if __name__ == "__main__":
    main()
