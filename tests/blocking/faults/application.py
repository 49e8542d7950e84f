"""A program that uses every recipe round after round, each on a thread, with one blocking client.

    python -m tests.blocking.faults.application ADDRESS NAME

It prints a line of JSON for each round.  A recipe catches only the errors that the manual tells it
to expect, and any other error ends the program.
"""

import json
import os
import sys
import threading
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from itertools import count

from trioetcd import blocking, op
from trioetcd.errors import BarrierFull, BarrierHeld, LeaseLost, NoAnswer, NoSpace

TTL = 2  # seconds
PAUSE_SECONDS = 0.2  # between rounds
PASSING = (NoAnswer, LeaseLost, NoSpace)


def report(*fields: object, recipe: str = "") -> None:
    os.write(1, json.dumps([recipe or threading.current_thread().name, *fields]).encode() + b"\n")


def rounds():
    for number in count():
        time.sleep(PAUSE_SECONDS)
        yield number


def write_fenced(client, hold) -> None:
    is_holder = op.key(hold.key).create_revision == hold.token
    for _ in range(2):
        if done := client.txn([is_holder], [op.put("fenced", "")]):
            report(done.revision, hold.token)
        time.sleep(PAUSE_SECONDS)


def lock(client, name):
    for _ in rounds():
        with suppress(*PASSING), client.lock("lock", ttl=TTL) as hold:
            write_fenced(client, hold)


def leadership(client, name):
    terms = client.terms("chief", name, ttl=TTL)
    for _ in rounds():
        with suppress(NoSpace), next(terms) as hold:
            write_fenced(client, hold)


def schedule(client, name):
    client.run_on_schedule("job", lambda run: report(run.due, recipe="schedule"), every=1, ttl=TTL)


def producer(client, name):
    for number in rounds():
        with suppress(*PASSING):
            client.queue("jobs").put(f"{name}{number}")
            report(f"{name}{number}")


def queue(client, name):
    jobs = client.queue("jobs", retry_delay=0)
    while True:
        job = None
        try:
            with jobs.take(ttl=TTL) as job:
                report("begins", job.text, job.token)
            report("finished", job.text, job.token)
        except NoSpace:
            time.sleep(PAUSE_SECONDS)
        except LeaseLost:
            assert job is not None, "an idle worker has nothing to lose"


def barrier(client, name):
    gate = client.barrier("gate")
    for _ in rounds():
        with suppress(*PASSING, BarrierHeld):
            gate.wait()
            with gate.held(ttl=TTL):
                report()


def double_barrier(client, name):
    meeting = client.double_barrier("meeting", 2)
    for _ in rounds():
        with suppress(*PASSING, BarrierFull), meeting.inside(ttl=TTL):
            report()


def stm(client, name):
    def move(transaction) -> int:
        a, b = (int(text or 0) for text in pool.map(transaction.text, ["bank/a", "bank/b"]))
        assert a + b == 0
        transaction.put("bank/a", a + 1)
        transaction.put("bank/b", b - 1)
        return a

    with ThreadPoolExecutor(2) as pool:
        for _ in rounds():
            with suppress(NoAnswer, NoSpace):
                report(client.stm(move))


def cache(client, name):
    with client.cache("bank/") as bank:
        for change in bank.changes():
            assert change.before is None or change.before.version < change.after.version
            report()


@dataclass
class Bank:
    a: int = 0
    b: int = 0


def settings(client, name):
    with client.settings("bank/", Bank) as bank:
        for current in bank.changes():
            assert current.a + current.b == 0
            report()


def presence(client, name):
    with client.presence(f"here/{name}", ttl=TTL) as here:
        for number in rounds():
            here.update(number)
            with suppress(NoAnswer):
                if client.text(f"here/{name}") == str(number):
                    report()


RECIPES = (
    lock,
    leadership,
    schedule,
    producer,
    queue,
    barrier,
    double_barrier,
    stm,
    cache,
    settings,
    presence,
)


def fail(failure: threading.ExceptHookArgs) -> None:
    traceback.print_exception(failure.exc_value)
    os._exit(1)


def main(address: str, name: str) -> None:
    threading.excepthook = fail
    client = blocking.open_client(address)
    for recipe in RECIPES:
        threading.Thread(
            target=recipe, args=(client, name), name=recipe.__name__, daemon=True
        ).start()
    sys.stdin.read()  # until the test has ended


if __name__ == "__main__":
    main(*sys.argv[1:])
