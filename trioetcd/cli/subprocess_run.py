"""Runs another program for a command; errors have the text that Go gives them.

Source: Go's os/exec (LookPath, ExitError), syscall.Signal; etcdctl/ctlv3/command/lock_command.go.
"""

import os
import signal
import sys
from collections.abc import Mapping, Sequence
from importlib import import_module
from io import FileIO
from typing import Any, NamedTuple

import trio

from trioetcd.cli.console import Console
from trioetcd.wire.support import portability
from trioetcd.wire.support.portability import os_processes
from trioetcd.wire.support.tasks import background_tasks, move_on_when

KILLED = 255  # exit status of a command whose program a signal has killed


class ChildFailed(Exception):
    """The program did not start, or failed: the reason, and the exit status for the command."""

    def __init__(self, why: str, status: int = 1) -> None:
        super().__init__(why)
        self.status = status


async def run_child(command: Sequence[str], variables: Mapping[str, str], console: Console) -> None:
    """Run a program with `variables` in its environment, no input, and this process's output.

    Cancellation terminates the program.

    Raises:
        ChildFailed
    """
    program = os_processes.program_file(command[0])
    try:
        status = await _run([program, *command[1:]], variables, console)
    except OSError as error:
        raise ChildFailed(_not_started(command[0], error)) from error
    if status:
        raise ChildFailed(*_ended(status))


async def run_guarded(
    command: Sequence[str],
    variables: Mapping[str, str],
    console: Console,
    stop: trio.Event,
    *,
    grace: float,
    hurry: float,
) -> None:
    """Like `run_child`, but the program's descendants are stopped with it, and are waited for.

    They are killed `grace` seconds after `stop` is set, and `hurry` seconds after a cancellation
    or this process's death.  Outside Linux, only the program itself is stopped.
    """
    if portability.NAME != "linux":
        async with move_on_when(stop):
            return await run_child(command, variables, console)
        raise ChildFailed(*_ended(-signal.SIGTERM))

    guardian = import_module(f"{portability.__name__}.linux_guardian")

    async def send_hurry(process: trio.Process) -> None:
        process.send_signal(guardian.HURRY)

    reading, writing = os.pipe()
    with FileIO(reading) as results:
        with FileIO(writing, "w"):
            arguments = map(str, (guardian.__file__, os.getpid(), writing, grace, hurry))
            words = [sys.executable, "-I", "-S", *arguments, *command]
            status = await _run(
                words, variables, console, stop, pass_fds=[writing], deliver_cancel=send_hurry
            )
        # There is no result if the guardian was killed.
        kind, number = results.read().split() or (b"status", status)
    if kind == b"errno":
        raise ChildFailed(_not_started(command[0], OSError(int(number), os.strerror(int(number)))))
    if int(number):
        raise ChildFailed(*_ended(int(number)))


async def _run(
    words: Sequence[str],
    variables: Mapping[str, str],
    console: Console,
    stop: trio.Event | None = None,
    **options: Any,
) -> int:
    """Return the program's status.  It gets SIGTERM once `stop` is set.  Raises OSError."""
    captured = not console.is_process
    async with background_tasks() as nursery:
        done = await trio.run_process(
            words,
            env={**console.environ, **variables},
            capture_stdout=captured,
            capture_stderr=captured,
            check=False,
            task_status=trio.TASK_STATUS_IGNORED if stop is None else _Terminator(nursery, stop),
            **options,
        )
    if captured:
        console.print(done.stdout)
        console.stderr.write(done.stderr)
    return done.returncode


class _Terminator(NamedTuple):
    """Receives the process from `trio.run_process`, and terminates it once `stop` is set."""

    nursery: trio.Nursery
    stop: trio.Event

    def started(self, process: Any = None) -> None:
        async def terminate() -> None:
            await self.stop.wait()
            process.terminate()

        self.nursery.start_soon(terminate)


def _not_started(program: str, error: OSError) -> str:
    if "/" in program:
        return f"fork/exec {program}: {(error.strerror or '').lower()}"
    return f'exec: "{program}": executable file not found in $PATH'


def _ended(status: int) -> tuple[str, int]:
    if status > 0:
        return f"exit status {status}", status
    name = (signal.strsignal(-status) or str(-status)).partition(":")[0]  # macOS adds the number
    return f"signal: {name.lower()}", KILLED
