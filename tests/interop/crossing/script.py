"""Runs the commands of one release as a script does: in processes, and without a terminal."""

import json
import os
import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from select import select
from subprocess import PIPE, Popen

from tests.cli.ctl.terminal import Printed
from tests.interop.processes import clean_environment
from tests.polling import wait_until


@dataclass
class Script:
    folder: Path  # the working directory
    server: Popen[bytes]

    def run(
        self, words: list[str], stdin: str = "", is_done: Callable[[str], bool] | None = None
    ) -> Printed:
        """An endless command gets SIGTERM once `is_done` accepts its output, and has status 0."""
        for name, text in {"stdin": stdin, "stdout": "", "stderr": ""}.items():
            (self.folder / name).write_text(text, "utf-8")
        self.server.stdin.write(json.dumps(words).encode() + b"\n")
        pid = int(self.server.stdout.readline())

        def is_over() -> bool:
            return self._has_ended(0.05) or bool(is_done and is_done(self._text("stdout")))

        try:
            wait_until(is_over, what=" ".join(words), interval=0)
        finally:
            if is_stopped := not self._has_ended(0):
                errors = self._text("stderr")
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGTERM)
            status = int(self.server.stdout.readline())
        if is_stopped:
            return Printed(0, self._text("stdout"), errors)
        return Printed(status, self._text("stdout"), self._text("stderr"))

    def _has_ended(self, seconds: float) -> bool:
        return bool(select([self.server.stdout], [], [], seconds)[0])

    def _text(self, name: str) -> str:
        return (self.folder / name).read_text("utf-8", "replace")


@contextmanager
def open_script(source: Path, folder: Path, **variables: str) -> Iterator[Script]:
    """`source` is the folder with the release's package."""
    folder.mkdir()
    command = [sys.executable, Path(__file__).with_name("fork_server.py")]
    environment = clean_environment(PYTHONPATH=str(source), **variables)
    with Popen(command, bufsize=0, stdin=PIPE, stdout=PIPE, cwd=folder, env=environment) as server:
        yield Script(folder, server)
