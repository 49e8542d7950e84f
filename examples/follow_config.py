"""A program whose settings change while it runs.

python examples/follow_config.py http://127.0.0.1:2379
trioetcd ctl put config/greeting "good morning"
"""

import math
import sys

import trio

import trioetcd
from trioetcd.client import Cache


def greet(config: Cache) -> None:
    """The settings are in memory: ask for them as often as you like."""
    greeting = config.text("config/greeting", "hello")
    print(greeting, config.text("config/name", "world"), flush=True)


async def main(url: str) -> None:
    async with (
        trioetcd.open_client(url) as client,
        client.cache("config/", wait=math.inf) as config,
    ):
        greet(config)
        async for _ in config.changes():  # however long the servers are gone in between
            greet(config)


if __name__ == "__main__":
    trio.run(main, sys.argv[1])
