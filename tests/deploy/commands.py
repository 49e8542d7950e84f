"""Runs the programs that the tests of the deployment files drive."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

PATIENCE = 180.0  # seconds for any one step, on a busy machine


class Failed(subprocess.SubprocessError):
    """A command has failed; the text has its output."""


def run(*command: object, **options: Any) -> str:
    """Return the command's output.  Raises Failed."""
    words = list(map(str, command))
    done = subprocess.run(words, capture_output=True, text=True, timeout=PATIENCE, **options)
    if done.returncode:
        raise Failed(f"{words[0]} has exited with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


@contextmanager
def background(*command: object, **options: Any) -> Iterator[subprocess.Popen]:
    """Run a command during the block."""
    with subprocess.Popen(list(map(str, command)), **options) as process:
        try:
            yield process
        finally:
            process.kill()


@contextmanager
def namespaces(*kinds: str, setup: str = ":") -> Iterator[int]:
    """Create namespaces, run a script in them, and yield the id of the process that holds them."""
    hold = ("unshare", *kinds, "sh", "-ec", f"{setup}; echo; read end")
    with background(*hold, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout.readline(), "the namespaces could not be set up"
        yield holder.pid
