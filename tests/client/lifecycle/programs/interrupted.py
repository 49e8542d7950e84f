"""Interrupts a busy client again and again: `interrupted.py URL CLIENT ROUNDS`.

SIGPROF comes after an amount of CPU time, so it arrives in running code and not in a wait.
"""

import asyncio
import random
import signal
import sys
import time

import trio
import uvloop

import trioetcd

URL, CLIENT, ROUNDS = sys.argv[1:]


class Shutdown(Exception):
    pass


def handler(*_):
    raise error


def arm():
    signal.signal(signal.SIGPROF, handler)
    signal.setitimer(signal.ITIMER_PROF, random.uniform(0.001, 0.01))


def blocking_main():
    with trioetcd.blocking.open_client(URL) as client, client.lock("lock"):
        arm()
        while True:
            client.stm(lambda stm: stm.get("a"))


async def async_main(library, open_client):
    async def job():
        has_begun.set()
        while True:
            await client.get("a")
            sum(range(5000))

    has_begun = library.Event()
    async with open_client(URL) as client, client.lock("lock"):
        signal.signal(signal.SIGPROF, handler)  # later than the client has opened
        client.run_on_schedule(f"job{number}", job, every=1e9, grace=0)
        await has_begun.wait()
        signal.setitimer(signal.ITIMER_PROF, random.uniform(0.001, 0.01))
        deadline = time.monotonic() + 10
        while time.monotonic() < deadline:
            await client.get("a")


RUN = {
    "blocking": blocking_main,
    "asyncio": lambda: asyncio.run(async_main(asyncio, trioetcd.aio.open_client)),
    "uvloop": lambda: uvloop.run(async_main(asyncio, trioetcd.aio.open_client)),
    "trio": lambda: trio.run(async_main, trio, trioetcd.open_client),
}
for number in range(int(ROUNDS)):
    error = [SystemExit, KeyboardInterrupt, Shutdown][number % 3]
    try:
        RUN[CLIENT]()
    except error:
        assert signal.signal(signal.SIGPROF, signal.SIG_IGN) is handler
    else:
        sys.exit(f"{error.__name__} was swallowed")
print("all rounds have ended")
