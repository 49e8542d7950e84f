"""A pytest plugin that makes collecting the tests cheaper, above all in a fresh clone."""

import gc
from contextlib import suppress

import pytest


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Pause the garbage collector, because nearly all objects that are created here stay alive."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector):
    """Let one worker at a time import a test file, so that the others find its bytecode.

    Every worker collects all files in the same order, and would otherwise compile each of them.
    """
    if not (isinstance(collector, pytest.Module) and hasattr(collector.config, "workerinput")):
        return (yield)
    with collector.path.open("rb") as file:
        with suppress(ImportError, OSError):  # Windows and some file systems have no such locks
            import fcntl

            fcntl.flock(file, fcntl.LOCK_EX)
        return (yield)
