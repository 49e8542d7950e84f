"""Runs the asyncio programs of the embedding tests."""

import asyncio

PATIENCE = 60  # seconds


def run(coroutine):
    """Like `asyncio.run`, with a timeout, and with the same kind of loop on every platform."""
    with asyncio.Runner(loop_factory=asyncio.SelectorEventLoop) as runner:
        return runner.run(asyncio.wait_for(coroutine, PATIENCE))
