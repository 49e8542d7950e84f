"""Workers of releases 0.4.0 to 0.8.0 and of this one share queues, schedules and locks."""

from __future__ import annotations

import json
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from queue import SimpleQueue

import pytest

from trioetcd import DoNotRetry, LeaseLost, RetryLater, blocking

pytestmark = pytest.mark.slow
V040, V050, V060, V080 = "dc8c2036", "a2ae131c", "868cae57", "d3fb55cd"
both_kinds = pytest.mark.parametrize("kind", ["queue", "priority_queue"])
WORKER = """
import contextlib, json, sys, trioetcd

client = trioetcd.blocking.open_client(sys.argv[1])
assert not hasattr(client.queue("jobs"), "wait_until_empty")

def drain(queue):
    values = []
    try:
        while True:
            with queue.take(wait=0) as job:
                values.append(job.text)
    except trioetcd.errors.NotAcquired:
        return values

def attempt(queue, fails=False):
    with contextlib.suppress(KeyError), queue.take(wait=30) as job:
        if fails:
            raise KeyError
    return job.text, job.attempt

def run_at(now):
    with next(client.schedule("job", 60, clock=lambda: now)) as run:
        return run.due, run.missed, run.previous_finished

for line in sys.stdin:
    print(json.dumps(eval(line)), flush=True)
"""


@pytest.fixture
def old(sources, etcd):
    with evaluator(sources[V040], etcd) as evaluate:
        yield evaluate


@pytest.fixture
def v050(sources, etcd):
    with evaluator(sources[V050], etcd) as evaluate:
        yield evaluate


@contextmanager
def evaluator(source, etcd):
    """A function that evaluates an expression in a process of an older release."""
    command, pipe = [sys.executable, "-c", WORKER, etcd.url], subprocess.PIPE
    with subprocess.Popen(command, cwd=source, stdin=pipe, stdout=pipe, text=True) as worker:

        def evaluate(expression):
            print(expression, file=worker.stdin, flush=True)
            return json.loads(worker.stdout.readline())

        yield evaluate
        worker.kill()


@both_kinds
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


@both_kinds
def test_three_releases_drain_one_backlog_together(etcd, old, v050, kind):
    ours, theirs = getattr(etcd.client, kind)("jobs"), f"client.{kind}('jobs')"
    for number in range(0, 120, 3):
        old(f"{theirs}.put({number})")
        v050(f"{theirs}.put({number + 1})")
        ours.put(number + 2, id=str(number))
    done = []

    def work(job):
        done.append(job.text)
        etcd.client.put("result", job.text)

    with blocking.open_client(etcd.url) as client, ThreadPoolExecutor() as pool:
        drains = [pool.submit(release, f"drain({theirs})") for release in (old, v050)]
        for _ in range(2):
            getattr(client, kind)("jobs").run_worker(work, grace=60)
        shares = [drain.result() for drain in drains]
    rest = v050(f"drain({theirs})")  # what the shutdown has handed back
    assert sorted(map(int, done + shares[0] + shares[1] + rest)) == list(range(120))
    assert all(share == sorted(share, key=int) for share in shares)


@both_kinds
@pytest.mark.parametrize("ordered", [False, True])
def test_a_worker_finishes_what_older_releases_have_stored(etcd, old, v050, kind, ordered):
    theirs = f"client.{kind}('jobs', retry_delay=0)"
    v050(f"[{theirs}.put(value) for value in ('dead', 'failed', 'crashed', 'of 0.5')]")
    old(f"client.{kind}('jobs').put('of 0.4')")
    assert v050(f"attempt(client.{kind}('jobs', max_attempts=1), fails=True)") == ["dead", 1]
    assert v050(f"attempt({theirs}, fails=True)") == ["failed", 1]
    etcd.client.revoke_lease(v050(f"(held := {theirs}.take()).__enter__().lease.id"))

    with blocking.open_client(etcd.url) as client:
        ours, done = getattr(client, kind)("jobs", retry_delay=0, ordered=ordered), SimpleQueue()
        [letter] = ours.dead_letters()
        assert letter.error.startswith("KeyError")
        assert ours.requeue(letter)
        ours.run_worker(lambda job: done.put((job.text, job.attempt)), grace=60)
        attempts = dict(done.get(timeout=60) for _ in range(5))
    assert attempts == {"of 0.4": 1, "of 0.5": 1, "dead": 1, "failed": 2, "crashed": 2}
    assert etcd.client.count("jobs/") == 0


@both_kinds
def test_release_0_5_respects_delays_ids_and_hand_backs(etcd, v050, kind):
    ours, theirs = getattr(etcd.client, kind)("jobs"), f"client.{kind}('jobs', retry_delay=0)"
    ours.put("later", delay=300)
    ours.put("a", id="a")
    assert v050(f"attempt({theirs}, fails=True)") == ["a", 1]
    assert not ours.put("a", id="a")

    started = threading.Event()
    with blocking.open_client(etcd.url) as client:
        getattr(client, kind)("jobs").run_worker(
            lambda job: (started.set(), client.queue("empty").get()), grace=0
        )
        assert started.wait(60)
    assert v050(f"attempt({theirs})") == ["a", 2]

    assert ours.put("again", id="a")
    with suppress(KeyError), getattr(etcd.client, kind)("jobs", max_attempts=1).take():
        raise KeyError
    assert v050(f"{theirs}.requeue(*{theirs}.dead_letters())")
    assert v050(f"drain({theirs})") == ["again"]
    assert v050(f"{theirs}.length()") == 1


@both_kinds
def test_release_0_6_shares_suspects_ids_and_a_backlog(sources, etcd, kind):
    ours = getattr(etcd.client, kind)("jobs", retry_delay=0)
    theirs = f"client.{kind}('jobs', retry_delay=0)"
    with evaluator(sources[V060], etcd) as v060:
        ours.put("a", id="a", remember=600)
        for _ in range(3):
            with suppress(LeaseLost), ours.take() as job:
                etcd.client.revoke_lease(job.lease)
        assert v060(f"attempt({theirs})") == ["a", 4]
        assert not ours.put("a", id="a")

        assert v060(f"{theirs}.put('b', id='b')")
        with suppress(KeyError), ours.take():
            raise KeyError
        assert not v060(f"{theirs}.put('b', id='b')")
        assert v060(f"attempt({theirs}, fails=True)") == ["b", 2]
        assert ours.cancel("b")

        v060(f"{theirs}.run_worker(lambda job: client.queue('done').put(job.value), 4).is_running")
        with blocking.open_client(etcd.url) as client:
            done = client.queue("done")
            getattr(client, kind)("jobs").run_worker(lambda job: done.put(job.value), 4)
            ours.put_many(range(100))
            assert sorted(int(done.get(wait=60)) for _ in range(100)) == list(range(100))


@both_kinds
@pytest.mark.parametrize("serial", [False, True])
def test_a_worker_of_release_0_8_respects_the_decisions_of_jobs(sources, etcd, kind, serial):
    ours, done = getattr(etcd.client, kind)("jobs", serial=serial), etcd.client.queue("done")
    theirs = f"client.{kind}('jobs', serial={serial}, retry_delay=0)"
    report = "lambda job: client.queue('done').put(f'{job.text} {job.attempt}')"
    with evaluator(sources[V080], etcd) as v080:
        for name, error in (
            ("never", DoNotRetry()),
            ("later", RetryLater(3600)),
            ("soon", RetryLater(0.1)),
        ):
            ours.put(name, id=name)
            with suppress(type(error)), ours.take():
                raise error
            if name == "later":
                assert v080(f"drain({theirs}), {theirs}.cancel('later')") == [[], True]
        assert v080(f"{theirs}.requeue(*{theirs}.dead_letters())")
        assert v080(f"{theirs}.run_worker({report}).is_running")
        ours.wait_until_empty(60)
        assert {done.get(wait=0), done.get(wait=0)} == {b"never 1", b"soon 2"}

        def postpone(job):
            if job.attempt == 1:
                raise RetryLater(0.01)
            done.put(job.text)

        ours.run_worker(postpone)
        ours.put_many(range(10))
        ours.wait_until_empty(120)
        numbers = [int(done.get().split()[0]) for _ in range(done.length())]
        assert (numbers if serial else sorted(numbers)) == list(range(10))


def test_both_releases_share_a_schedule_and_a_lock(etcd, old):
    assert old("run_at(70)") == [60, 0, True]
    with next(etcd.client.schedule("job", cron="* * * * *", clock=lambda: 190)) as run:
        assert (run.due, run.missed, run.previous_finished) == (180, 1, True)
    assert old("run_at(250)") == [240, 0, True]
    with etcd.client.lock("l"):
        assert old("client.lock('l').acquire(0)") is False
    assert old("client.lock('l').acquire(0)") is True
    assert not etcd.client.lock("l").acquire(0)
