"""Runs a client's long work in slices, each in the client's turn (see `clients.py`).

A slice that takes too long is counted under its `kind`, from which `doctor` derives its advice:
"reads" for what clients list, "calls" for decoding, and "scans" for passes over the whole store.
"""

from collections.abc import Callable

import trio

from trioetcd.actors.mvcc.step_limits import Slices
from trioetcd.server.api.pipeline.clients import Client
from trioetcd.wire.support.timing import long_steps


async def run_slice[T](step: Callable[[], T], client: Client, kind: str = "scans") -> T:
    """Call `step` in the client's turn, and charge its time to the client."""
    await client.turn()
    steps, began = long_steps(), trio.current_time()
    try:
        return step()
    finally:
        client.used += trio.current_time() - began
        steps.ended(kind, began)


async def read_through(step: Callable[[], bool], client: Client, kind: str = "scans") -> None:
    """Call `step` until it returns False."""
    while await run_slice(step, client, kind):
        pass


async def in_turns[T](work: Slices[T], client: Client, kind: str = "scans") -> T:
    """Run an iterator to its end, one item in each turn; return its value."""
    results: list[T] = []

    def step() -> bool:
        try:
            next(work)
        except StopIteration as end:
            results.append(end.value)
        return not results

    await read_through(step, client, kind)
    return results[0]
