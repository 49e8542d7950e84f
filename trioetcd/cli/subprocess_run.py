"""Runs another program for a command; errors have the text that Go gives them.

Source: Go's os/exec (LookPath, ExitError), syscall.Signal; etcdctl/ctlv3/command/lock_command.go.
"""

from __future__ import annotations

import signal
from collections.abc import Mapping, Sequence

import trio

from trioetcd.cli.console import Console
from trioetcd.wire.support.portability import os_processes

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
    captured = not console.is_process
    try:
        done = await trio.run_process(
            [os_processes.program_file(command[0]), *command[1:]],
            env={**console.environ, **variables},
            capture_stdout=captured,
            capture_stderr=captured,
            check=False,
        )
    except OSError as error:
        raise ChildFailed(_not_started(command[0], error)) from error
    if captured:
        console.print(done.stdout)
        console.stderr.write(done.stderr)
    if done.returncode:
        raise ChildFailed(*_ended(done.returncode))


def _not_started(program: str, error: OSError) -> str:
    if "/" in program:
        return f"fork/exec {program}: {(error.strerror or '').lower()}"
    return f'exec: "{program}": executable file not found in $PATH'


def _ended(status: int) -> tuple[str, int]:
    if status > 0:
        return f"exit status {status}", status
    name = (signal.strsignal(-status) or str(-status)).partition(":")[0]  # macOS adds the number
    return f"signal: {name.lower()}", KILLED
