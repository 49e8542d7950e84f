"""Cancellation at a chosen step of Trio's tasks."""

from collections.abc import Iterator
from contextlib import contextmanager

import trio


class _CancelAt(trio.abc.Instrument):
    def __init__(self, scope: trio.CancelScope, steps: int) -> None:
        self.scope = scope
        self.steps = steps

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        self.steps -= 1
        if self.steps == 0:
            self.scope.cancel()


@contextmanager
def cancelled_at(steps: int) -> Iterator[None]:
    """The block is cancelled right before this step of all tasks together, if it lasts so long."""
    with trio.CancelScope() as scope:
        instrument = _CancelAt(scope, steps)
        trio.lowlevel.add_instrument(instrument)
        try:
            yield
        finally:
            trio.lowlevel.remove_instrument(instrument)
