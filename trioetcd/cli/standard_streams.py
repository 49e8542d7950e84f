"""Standard streams of the process: UTF-8, closed streams, and output that cannot be written."""

import os
import select
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import BinaryIO

from trioetcd.wire.support.portability import os_terminals


class OutputLost(Exception):
    """Standard output cannot be written: its reader has closed the pipe, or the disk is full.

    The message is empty if the reader has closed the pipe, as `head` does.
    """


@contextmanager
def writing() -> Iterator[None]:
    """Turn errors of writing inside the block into OutputLost."""
    try:
        yield
    except OSError as error:
        if os_terminals.is_broken_pipe(error):
            raise OutputLost from error
        raise OutputLost(f"write standard output: {(error.strerror or '').lower()}") from error


def say(text: str) -> None:
    """Write to standard output and flush, as UTF-8 in every locale.  Raises OutputLost."""
    with writing():
        sys.stdout.flush()
        write_whole(sys.stdout.buffer, text.encode(errors="surrogateescape"))
        sys.stdout.buffer.flush()


def write_whole(stream: BinaryIO, data: bytes) -> None:
    """Write all of the data, without a buffer, also to a stream that takes a piece at a time."""
    # A buffered writer raises BlockingIOError where this loop waits.
    stream = getattr(stream, "raw", stream)
    rest = memoryview(data)
    while rest:
        taken: int | None = stream.write(rest)
        if taken is None:  # another process that shares the stream made it non-blocking
            select.select((), (stream,), ())
        else:
            rest = rest[taken:]


def ensure_utf8() -> None:
    """Restart Python in UTF-8 mode if it decodes arguments otherwise, which would change keys.

    Only old locales and PYTHONUTF8=0 need this.
    """
    if sys.getfilesystemencoding() != "utf-8":
        os.execv(sys.executable, [sys.executable, "-X", "utf8", *sys.orig_argv[1:]])


def open_closed_streams() -> None:
    """Open the null device for each standard stream that was closed when the process started.

    Otherwise the next socket would get the stream's number, and messages would be sent to it.
    """
    while (number := os.open(os.devnull, os.O_RDWR)) <= 2:
        os.set_inheritable(number, True)
    os.close(number)
    for number, (name, mode) in enumerate((("stdin", "r"), ("stdout", "w"), ("stderr", "w"))):
        if getattr(sys, name) is None:
            setattr(sys, name, os.fdopen(number, mode, closefd=False))


def discard_output() -> None:
    """Send standard output to the null device, or Python reports its unwritten buffer at exit."""
    with suppress(OSError):
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
