"""Runs the asyncio programs of the embedding tests."""

import asyncio

PATIENCE = 60  # seconds


def run(coroutine):
    """Like `asyncio.run`, which importing trio-asyncio replaces."""
    with asyncio.Runner(loop_factory=asyncio.SelectorEventLoop) as runner:
        return runner.run(asyncio.wait_for(coroutine, PATIENCE))
