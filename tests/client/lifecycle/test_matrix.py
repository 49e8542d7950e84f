"""Each client, while it waits, holds a lock or runs jobs, against each way in which it can end."""

from __future__ import annotations

import signal
import time
from contextlib import nullcontext

import pytest
import trio

from tests.client.conftest import SERVERS, open_server
from tests.client.lifecycle.process import CLIENTS, PATIENCE_SECONDS, PROGRAMS, started
from trioetcd import blocking

pytestmark = pytest.mark.realtime

STATUS = {"return": 0, "close": 0, "exception": 1, "ctrl-c": -2, "sigterm": 7, "fork": 0}
SIGNALS = {"ctrl-c": signal.SIGINT, "sigterm": signal.SIGTERM}


@pytest.mark.parametrize("ending", STATUS)
@pytest.mark.parametrize("activity", ["waits", "holds"])
@pytest.mark.parametrize("kind", CLIENTS)
def test_a_process_leaves_no_lock_behind(server, kind, activity, ending):
    store = server.client
    with store.lock("lock") if activity == "waits" else nullcontext():
        own = store.leases()
        with started(PROGRAMS / "ending.py", server.url, kind, activity, ending) as process:
            process.expect("ready")
            wait_until(lambda: store.count("lock/") > len(own))
            begin_ending(process, store, ending)
            wait_for_ending(process, ending)
            assert store.leases() == own, "a lease is left behind"
            finish(process, ending)


@pytest.mark.parametrize("ending", STATUS)
@pytest.mark.parametrize("kind", CLIENTS)
def test_jobs_finish_or_are_cut_off_in_order(server, kind, ending):
    check_jobs(server.url, kind, ending)


@pytest.mark.parametrize("kind", CLIENTS)
async def test_jobs_end_in_the_same_way_on_etcd(kind, tmp_path):
    async with open_server(*SERVERS[-1].values, tmp_path) as url:
        await trio.to_thread.run_sync(check_jobs, url, kind, "sigterm")


def check_jobs(url, kind, ending):
    """Each function of the program runs both on a schedule and in a queue's worker."""
    names = ["finishes", "overruns"] + ["endless"] * (kind != "blocking")
    with (
        blocking.open_client(url) as store,
        started(PROGRAMS / "ending.py", url, kind, "jobs", ending) as process,
    ):
        for name in names:
            store.queue(f"{name}-queue").put("first")
            store.queue(f"{name}-queue").put("second")
        process.expect("ready")
        process.expect("job begun", 2 * len(names))
        begin_ending(process, store, ending)
        if kind == "blocking":  # only this client does not wait for threads
            wait_for_ending(process, ending)
        else:
            process.expect("is still running", 2)
        has_exited = kind == "blocking" and ending != "close"
        assert store.get("overruns-schedule/running"), "a running function has lost its claim"
        assert take_all(store, "overruns") == [("second", 1)], "a running item was released"
        for name in ("overruns-schedule", "overruns-queue"):
            assert name in process.output, "a job overruns silently"
        if has_exited:
            assert len(store.leases()) == 2, "a lease is left behind"
            for lease in store.leases():  # as when they expire
                store.revoke_lease(lease)
            assert take_all(store, "overruns") == [("first", 1)], "an attempt was counted"
        else:
            process.tell("release")
            wait_for_ending(process, ending)
            wait_until(lambda: not store.leases())
            assert take_all(store, "overruns") == [], "a finished job runs again"
        finish(process, ending)
        assert process.output.count("job begun") == 2 * len(names), "a job began in the shutdown"
        assert store.count("finished/") == 2, "a job has not had its grace"
        assert "finishes" not in process.output
        assert take_all(store, "finishes") == [("second", 1)], "a finished job runs again"
        if "endless" in names:
            logged = "".join(line for line in process.output.splitlines() if "was cut off" in line)
            for name in ("endless-schedule", "endless-queue"):
                assert name in logged, "a job was cut off silently"
            items = take_all(store, "endless")
            assert items == [("first", 1), ("second", 1)], "an attempt was counted"


def begin_ending(process, store, ending):
    leases = set(store.leases())
    if ending in SIGNALS:
        process.send_signal(SIGNALS[ending])
    else:
        process.tell("end")
    if ending == "fork":
        process.expect("child's status")
        assert "child's status 0" in process.output, f"the child has failed:\n{process.output}"
        assert store.get("child"), f"the child has failed:\n{process.output}"
        assert set(store.leases()) >= leases, "the child has revoked its parent's lease"
        process.tell("exit")


def wait_for_ending(process, ending):
    if ending == "close":
        process.expect("closed\n")
    else:
        process.expect_exit(STATUS[ending])


def finish(process, ending):
    if ending == "close":
        process.tell("exit")
        process.expect_exit()
    assert ("Traceback" in process.output) == (ending in ("exception", "ctrl-c")), process.output


def take_all(store, name):
    """The text and the attempt of each item that no worker has claimed."""
    queue, found = store.queue(f"{name}-queue", retry_delay=0), []
    while (status := queue.status()).waiting or status.delayed:
        with queue.take() as job:
            found.append((job.text, job.attempt))
    return found


def wait_until(condition):
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.02)
