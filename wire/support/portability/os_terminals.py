"""Terminals, standard input and signals, on each operating system."""

import errno
import os
import select
import signal
import stat
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from io import BufferedReader, FileIO
from typing import BinaryIO

if sys.platform != "win32":
    import termios

type Handler = Callable[[int, object], None]  # of a signal
TERMINATING_SIGNALS = [signal.SIGINT, signal.SIGTERM]
if sys.platform != "win32":
    TERMINATING_SIGNALS += [signal.SIGHUP, signal.SIGQUIT]


def standard_input() -> BinaryIO:
    """Standard input without a buffer.  For a console on Windows, `open` converts to UTF-8."""
    stream = open(0, "rb", buffering=0, closefd=False)  # noqa: SIM115
    if sys.platform == "win32" and isinstance(stream, FileIO):
        return _RedirectedInput(0, closefd=False)
    return stream


class _RedirectedInput(FileIO):
    """Windows' C library takes the null device for a terminal, and pipes for seekable files."""

    def isatty(self) -> bool:
        return False

    def seekable(self) -> bool:
        return stat.S_ISREG(os.fstat(self.fileno()).st_mode)


def is_broken_pipe(error: OSError) -> bool:
    """Whether a write has failed because the pipe has no reader.  Windows may report EINVAL."""
    if sys.platform == "win32" and error.errno == errno.EINVAL:
        return True
    return isinstance(error, BrokenPipeError)


def can_read_keys(stdin: BinaryIO) -> bool:
    """Whether `single_keys` works: on a terminal of Unix, for a process in its foreground."""
    if sys.platform == "win32":
        return False
    else:
        try:
            return stdin.isatty() and os.tcgetpgrp(stdin.fileno()) == os.getpgrp()
        except OSError:  # not the controlling terminal, so there is no job control
            return True


@contextmanager
def single_keys(terminal: int) -> Iterator[None]:
    """Make each key readable at once, without its echo.  Only if `can_read_keys`."""
    if sys.platform == "win32":
        raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))
    else:
        import tty

        before = termios.tcgetattr(terminal)
        try:
            tty.setcbreak(terminal, termios.TCSANOW)
            yield
        finally:
            with suppress(termios.error):  # the terminal has hung up
                termios.tcsetattr(terminal, termios.TCSANOW, before)


def has_desktop(environ: Mapping[str, str]) -> bool:
    """Whether a browser can show a window."""
    return sys.platform != "linux" or bool(environ.get("DISPLAY") or environ.get("WAYLAND_DISPLAY"))


def peek_without_waiting(pipe: BufferedReader) -> bytes:
    """What has arrived on a pipe."""
    was_blocking = os.get_blocking(pipe.fileno())
    os.set_blocking(pipe.fileno(), False)
    try:
        return pipe.peek()
    finally:
        os.set_blocking(pipe.fileno(), was_blocking)


def read_hidden(terminal: BinaryIO, read_line: Callable[[], str], on_signal: Handler) -> str:
    """Read a line from the terminal without its echo.

    `on_signal` handles the signals that would end the process, and must raise an exception.
    Source: github.com/bgentry/speakeasy, which etcdctl uses.
    """
    handlers = {number: signal.signal(number, on_signal) for number in TERMINATING_SIGNALS}
    try:
        return _read_without_echo(terminal, read_line)
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)


if sys.platform == "win32":

    def _read_without_echo(terminal: BinaryIO, read_line: Callable[[], str]) -> str:
        from getpass import getpass

        return getpass("")

else:

    def _read_without_echo(terminal: BinaryIO, read_line: Callable[[], str]) -> str:
        before = termios.tcgetattr(terminal)
        silent = [*before]
        silent[3] &= ~termios.ECHO
        try:
            termios.tcsetattr(terminal, termios.TCSADRAIN, silent)
            _wait_until_typed(terminal)
            return read_line()
        finally:
            termios.tcsetattr(terminal, termios.TCSADRAIN, before)

    def _wait_until_typed(terminal: BinaryIO) -> None:
        """Wait for input; a signal that arrives meanwhile is handled at once.

        Python runs signal handlers between bytecodes, so a signal just before a blocking read would
        be handled only after the read.
        """
        noticed, signalled = os.pipe()
        os.set_blocking(signalled, False)
        before = signal.set_wakeup_fd(signalled, warn_on_full_buffer=False)
        try:
            select.select([terminal.fileno(), noticed], [], [])
        finally:
            signal.set_wakeup_fd(before)
            os.close(noticed)
            os.close(signalled)
