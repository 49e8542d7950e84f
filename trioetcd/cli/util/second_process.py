"""Runs a check in a second process, so that a command uses two cores."""

import multiprocessing
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache
from io import StringIO
from multiprocessing.connection import Connection
from typing import Any

from trioetcd.cli.errors import CommandFailed
from trioetcd.wire.support.portability import os_processes

type Check = Callable[[], None]
"""Raises what is wrong."""


@contextmanager
def begun(check: Check) -> Iterator[Check]:
    """Start a check, and yield a function that waits for it and re-raises its exception.

    The process is terminated when the block exits.  Without fork, the check runs in that function.
    """
    if not os_processes.HAS_FORK:
        yield cache(check)
        return
    context: Any = multiprocessing.get_context("fork")  # `check` need not be picklable
    result, sender = context.Pipe(duplex=False)
    process = context.Process(target=_run, args=(check, sender), daemon=True)
    process.start()
    sender.close()
    outcome: list[Exception | None] = []

    def wait() -> None:
        if not outcome:
            try:
                outcome.append(result.recv())
            except EOFError:
                outcome.append(CommandFailed("the process that checks the file was killed"))
        if outcome[0] is not None:
            raise outcome[0]

    try:
        yield wait
    finally:
        process.terminate()
        process.join()
        result.close()


def _run(check: Check, sender: Connection) -> None:
    sys.stderr = StringIO()  # the first process shows how far it is
    try:
        check()
    except Exception as error:
        sender.send(error)
    else:
        sender.send(None)
