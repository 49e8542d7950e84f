"""Starts a Python program, and follows its output."""

import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from tests.platforms.consoles import OWN_CONSOLE, send_signal
from tests.polling import NotInTime, assert_in_time

CLIENTS = ("trio", "asyncio", "blocking")
PATIENCE_SECONDS = 40
PROGRAMS = Path(__file__).with_name("programs")


class Process:
    def __init__(self, popen: subprocess.Popen[str]) -> None:
        self.output = ""  # of both streams, as far as it has been read
        self.send_signal = partial(send_signal, popen)
        self._popen = popen
        self._is_late = False

    def give_up(self) -> None:
        self._is_late = self._popen.poll() is None
        self._popen.kill()

    def expect(self, text: str, count: int = 1) -> None:
        while self.output.count(text) < count:
            line = self._popen.stdout.readline()
            if not line:
                error = NotInTime if self._is_late else AssertionError
                raise error(f"the program has not printed {text!r}:\n{self.output}")
            self.output += line

    def tell(self, line: str) -> None:
        print(line, file=self._popen.stdin, flush=True)

    def expect_exit(self, status: int = 0) -> None:
        self.output += self._popen.stdout.read()
        found = self._popen.wait()
        assert_in_time(not self._is_late, f"the program has not exited:\n{self.output}")
        assert found == status, f"the exit status is {found}:\n{self.output}"
        for noise in ("TrioInternalError", "Exception ignored", "never retrieved", "was destroyed"):
            assert noise not in self.output, f"the exit is not clean:\n{self.output}"


@contextmanager
def started(*arguments: object) -> Iterator[Process]:
    """Run Python with these arguments.  A program that hangs is killed."""
    with subprocess.Popen(
        [sys.executable, "-P", "-u", *map(str, arguments)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        creationflags=OWN_CONSOLE,
    ) as popen:
        process = Process(popen)
        watchdog = threading.Timer(PATIENCE_SECONDS, process.give_up)
        watchdog.start()
        try:
            yield process
        finally:
            watchdog.cancel()
            popen.kill()


def output_of(*arguments: object) -> str:
    with started(*arguments) as process:
        process.expect_exit()
        return process.output
