"""Gives generated exceptions and results to a queue's worker, a schedule or a watch's callback.

Arguments: the server's URL, the kind of client, the recipe, and "plain", "async" or "on_error".
"""

import asyncio
import logging
import os
import sys
import time
from datetime import timedelta
from functools import partial, reduce
from math import inf, nan

import trio

import trioetcd

url, kind, recipe, style = sys.argv[1:]
logging.basicConfig(filename=os.devnull, level="INFO")


def broken(*_):
    raise KeyError("broken")


METHODS = "str", "repr", "bool", "eq", "hash", "getattr", "setattr", "await"
QUIRKS = [
    {},
    {"__len__": lambda _: 0},
    {"__str__": lambda _: "\udc80%s" * 1000},
    {"__notes__": 7},
    *({f"__{name}__": broken} for name in METHODS),
    *({f"__{name}__": property(broken)} for name in ("notes", "cause", "class")),
]
BASES = Exception, BaseException, trioetcd.RetryLater, trioetcd.DoNotRetry, trioetcd.LeaseLost
DELAYS = timedelta(0), timedelta.max, None, "soon", nan, inf, -inf, 10**400, 1j, property(broken)


def odd(base, quirk, *arguments):
    return type("Odd", (base,), {"__init__": lambda *_: None, **quirk})(*arguments)


async def cancellation():
    with trio.move_on_after(0):
        try:
            await trio.sleep_forever()
        except trio.Cancelled as error:
            return error


def errors():
    yield from (odd(base, quirk) for base in BASES for quirk in QUIRKS)
    yield from (odd(trioetcd.RetryLater, {"delay": delay}) for delay in DELAYS)
    for quirk in {"derive": broken}, {"split": broken}, {"exceptions": None}:
        yield odd(ExceptionGroup, quirk, "", [KeyError(), trioetcd.RetryLater(0)])
    yield reduce(lambda inner, _: ExceptionGroup("", [inner]), range(1100), KeyError())
    yield from (trio.run(cancellation), BaseExceptionGroup("", [trio.run(cancellation)]))
    yield from (SyntaxError("", (1, "a", "b", 2)), SystemExit(odd(object, {"__bool__": broken})))
    yield from (trio.RunFinishedError(), trio.TrioInternalError(), MemoryError(), GeneratorExit())


def throw(error):
    raise error


cases = [partial(throw, error) for error in errors()]
cases += [partial(odd, object, quirk) for quirk in QUIRKS]
cases += [KeyError, int]  # the last case shows that the others have been survived
remaining = cases[::-1]


def plain(_):
    return remaining.pop()() if remaining else None


async def awaited(argument):
    return plain(argument)


def start(client):
    function = plain if style == "plain" else awaited
    if recipe == "queue":
        return client.queue("jobs", max_attempts=2, retry_delay=0).run_worker(function)
    return client.run_on_schedule("job", function, every=0.001)


async def main(open_client, sleep):
    async with open_client(url) as client:
        await client.queue("jobs").put_many(range(len(cases)))
        worker = start(client)
        while remaining and worker.is_running:
            await sleep(0.05)


def in_blocking_client(client):
    if recipe == "watch":
        client.watch_callback(plain, "key", on_error=plain if style == "on_error" else None)
        while remaining:
            client.put("key", "")
        return
    client.queue("jobs").put_many(range(len(cases)))
    worker = start(client)
    while remaining and worker.is_running:
        time.sleep(0.05)


if kind == "trio":
    trio.run(main, trioetcd.open_client, trio.sleep)
elif kind == "asyncio":
    asyncio.run(main(trioetcd.aio.open_client, asyncio.sleep))
else:
    with trioetcd.blocking.open_client(url) as opened:
        in_blocking_client(opened)
print(f"\n{len(remaining)} cases remain")
