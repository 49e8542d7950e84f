"""Runs long work in slices, between which the event loop runs other tasks."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

import trio

from trioetcd.actors.mvcc.step_limits import Slices
from trioetcd.wire.support.timing import long_steps

T = TypeVar("T")


async def read_through(step: Callable[[], bool]) -> None:
    """Call `step` until it returns False, once in each pass of the event loop."""
    steps, goes_on = long_steps(), True
    while goes_on:
        began = trio.current_time()
        goes_on = step()
        steps.ended("reads", began)
        if goes_on:
            await trio.lowlevel.checkpoint()


async def in_turns(work: Slices[T]) -> T:
    """Run an iterator to its end, one item in each pass of the event loop; return its value."""
    steps = long_steps()
    while True:
        await trio.lowlevel.checkpoint()
        began = trio.current_time()
        try:
            next(work)
        except StopIteration as end:
            result: T = end.value
            return result
        finally:
            steps.ended("reads", began)
