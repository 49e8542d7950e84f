"""Workers of release 0.4.0 and of this one share queues, schedules and locks."""

from __future__ import annotations

import json
import subprocess
import sys
from contextlib import suppress

import pytest

from trioetcd import LeaseLost

pytestmark = pytest.mark.slow
WORKER = """
import json, sys, trioetcd

client = trioetcd.blocking.open_client(sys.argv[1])
assert not hasattr(client, "run_on_schedule")

def drain(queue):
    values = []
    try:
        while True:
            with queue.take(wait=0) as job:
                values.append(job.text)
    except trioetcd.errors.NotAcquired:
        return values

def run_at(now):
    with next(client.schedule("job", 60, clock=lambda: now)) as run:
        return run.due, run.missed, run.previous_finished

for line in sys.stdin:
    print(json.dumps(eval(line)), flush=True)
"""


@pytest.fixture(scope="module")
def source(sources):
    return sources["dc8c2036"]


@pytest.fixture
def old(source, etcd):
    """A function that evaluates an expression in a process of 0.4.0."""
    command, pipe = [sys.executable, "-c", WORKER, etcd.url], subprocess.PIPE
    with subprocess.Popen(command, cwd=source, stdin=pipe, stdout=pipe, text=True) as worker:

        def evaluate(expression):
            print(expression, file=worker.stdin, flush=True)
            return json.loads(worker.stdout.readline())

        yield evaluate
        worker.kill()


@pytest.mark.parametrize("kind", ["queue", "priority_queue"])
def test_both_releases_share_a_queue(etcd, old, kind):
    make, theirs = getattr(etcd.client, kind), f"client.{kind}('jobs')"
    ours = make("jobs", retry_delay=300)

    def fill():
        for first, second in ("ab", "cd", "ef"):
            old(f"{theirs}.put({first!r})")
            ours.put(second)

    fill()
    assert old(f"(held := {theirs}.take()).__enter__().text") == "a"
    assert b"".join(ours.get(wait=0) for _ in range(5)) == b"bcdef"
    old("held.__exit__(None, None, None)")

    fill()
    for queue in (make("jobs", max_attempts=1), ours):  # "a" dies, and "b" waits for a retry
        with suppress(KeyError), queue.take():
            raise KeyError
    with ours.take():  # "c"
        with suppress(LeaseLost), ours.take() as job:  # "d" leaves an attempt record
            etcd.client.revoke_lease(job.lease)
        assert old(f"{theirs}.length()") == ours.length() == 5
        assert old(f"drain({theirs})") == list("defb")
    assert ours.requeue(*ours.dead_letters())
    with ours.take(wait=0) as job:
        assert job.text == "a"
    assert etcd.client.count("jobs/") == etcd.client.count("__claims/") == 0


def test_both_releases_share_a_schedule_and_a_lock(etcd, old):
    assert old("run_at(70)") == [60, 0, True]
    with next(etcd.client.schedule("job", cron="* * * * *", clock=lambda: 190)) as run:
        assert (run.due, run.missed, run.previous_finished) == (180, 1, True)
    assert old("run_at(250)") == [240, 0, True]
    with etcd.client.lock("l"):
        assert old("client.lock('l').acquire(0)") is False
    assert old("client.lock('l').acquire(0)") is True
    assert not etcd.client.lock("l").acquire(0)
