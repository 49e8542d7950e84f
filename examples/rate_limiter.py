"""A limit of requests for each customer, whichever server they come to.

    python examples/rate_limiter.py http://127.0.0.1:2379

Type a customer's name for each request.
"""

import sys
import time
from contextlib import suppress

import trio

import trioetcd

REQUESTS, SECONDS = 3, 60  # so many in so much time


async def is_allowed(client: trioetcd.Client, customer: str) -> bool:
    """Without a response in time, every request is allowed: better too many requests than none."""
    now = int(time.time()) // SECONDS

    async def take(stm: trioetcd.STM) -> bool:
        window, used = map(int, (await stm.text(f"limits/{customer}", "0 0")).split())
        used = used if window == now else 0
        if used < REQUESTS:
            stm.put(f"limits/{customer}", f"{now} {used + 1}")
        return used < REQUESTS

    with suppress(trioetcd.NoAnswer), trio.move_on_after(0.5):
        return await client.stm(take)
    return True


async def main(url: str) -> None:
    async with trioetcd.open_client(url) as client:
        async for line in trio.wrap_file(sys.stdin):
            print("yes" if await is_allowed(client, line.strip()) else "no", flush=True)


if __name__ == "__main__":
    trio.run(main, sys.argv[1])
