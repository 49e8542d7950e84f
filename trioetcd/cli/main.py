"""`trioetcd COMMAND`: runs serve, ctl or util.

Only the program that is asked for is imported, so the others do not delay its start.
"""

from __future__ import annotations

import gc
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from trioetcd.cli.standard_streams import (
    OutputLost,
    discard_output,
    ensure_utf8,
    open_closed_streams,
    say,
)

USAGE = """Usage: trioetcd COMMAND [flags]

Commands:
  serve      start a member; takes etcd's flags (see `trioetcd serve --help`)
  ctl        ask a cluster, or change it: etcdctl's commands and flags
  util       work on files: snapshots, data directories, logs, certificates
  version    show the version
  help       show this
"""
MISUSED = FAILED = 1  # exit status, as in cobra

# For PyPy's compiler.  It counts how often code runs, and lowers the counts with each collection of
# young objects, about every hundred requests.  What runs once per request would be compiled late.
PATIENT = "decay=0"


def main(arguments: Sequence[str] | None = None) -> int:
    """Run a command and return its exit status.  Without `arguments`, take those of the process."""
    if arguments is None:
        ensure_utf8()
        open_closed_streams()
        arguments = sys.argv[1:]
    try:
        return _run(arguments)
    except OutputLost as lost:
        discard_output()
        if str(lost):
            sys.stderr.write(f"Error: {lost}\n")
        return FAILED


def _run(arguments: Sequence[str]) -> int:
    match list(arguments):
        case ["serve", *flags]:
            with loading():
                from trioetcd.cli.serve.main import serve

            set_compiler(PATIENT)
            return serve(flags)
        case ["ctl", *words]:
            with loading():
                from trioetcd.cli.ctl.main import ctl

            return ctl(words)
        case ["util", *words]:
            with loading():
                from trioetcd.cli.util.main import util

            return util(words)
        case ["version" | "--version", *_]:
            from trioetcd.cli.serve.startup import version_text

            say(version_text())
            return 0
        case ["-h" | "--help" | "help", *_]:
            say(USAGE)
            return 0
        case []:
            sys.stderr.write(USAGE)
        case [unknown, *_]:
            sys.stderr.write(f'Error: unknown command "{unknown}" for "trioetcd"\n{USAGE}')
    return MISUSED


@contextmanager
def loading() -> Iterator[None]:
    """Import without garbage collection, which would go through all modules again and again.

    What is imported stays, so later collections leave it out, too.  PyPy compiles nothing
    meanwhile, since most of this code runs once.
    """
    gc.disable()
    set_compiler("off")
    try:
        yield
    finally:
        set_compiler("default")
        if hasattr(gc, "freeze"):  # not on PyPy
            gc.freeze()
        gc.enable()


def set_compiler(option: str) -> None:
    """Set an option of PyPy's compiler; see `pypy3 --jit help`."""
    if sys.implementation.name == "pypy":
        import pypyjit

        pypyjit.set_param(option)
