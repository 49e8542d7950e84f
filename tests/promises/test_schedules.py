"""Workers of releases 0.4.0 and 0.5.0 share a schedule that this release records and steers."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

pytestmark = pytest.mark.slow
V040, V050 = "dc8c2036", "a2ae131c"
WORKER = """
import json, sys, trio, trioetcd

async def run_at(now, patience=60, times={"every": 60}):
    async with trioetcd.open_client(sys.argv[1]) as client:
        assert not hasattr(client, "schedules")
        await client.get("connect")
        with trio.move_on_after(patience):
            async with await anext(client.schedule("job", **times, clock=lambda: now)) as run:
                return run.due, run.missed, run.previous_finished

for line in sys.stdin:
    print(json.dumps(trio.run(run_at, *json.loads(line))), flush=True)
"""


@pytest.fixture
def old_run_at(sources, release, etcd):
    """A function that waits for a run in a process of the release, with a clock that stands."""
    command, pipe = [sys.executable, "-c", WORKER, etcd.url], subprocess.PIPE
    with subprocess.Popen(command, cwd=sources[release], stdin=pipe, stdout=pipe, text=True) as old:

        def run_at(*arguments):
            print(json.dumps(arguments), file=old.stdin, flush=True)
            return json.loads(old.stdout.readline())

        yield run_at
        old.kill()


@pytest.mark.parametrize("release", [V040, V050])
def test_old_workers_appear_in_the_records_and_obey_a_pause(etcd, old_run_at):
    control = etcd.client.schedule_control("job")
    assert old_run_at(70) == [60, 0, True]
    assert control.status().last_success == 60
    with pytest.raises(KeyError), next(etcd.client.schedule("job", 60, clock=lambda: 130)):
        raise KeyError
    assert control.status().last_success == 60
    assert old_run_at(130, 0.5) is None

    control.pause()
    assert old_run_at(190, 0.5) is None
    control.resume()
    control.run_now()
    assert old_run_at(190) == [180, 0, False]
    with next(etcd.client.schedule("job", 60, clock=lambda: 200)) as extra:
        assert extra.is_requested
        assert old_run_at(250, 0.5) is None
    assert old_run_at(250) == [240, 0, True]
    assert [(run.due, run.outcome, bool(run.worker)) for run in control.status().runs] == [
        (240, "succeeded", False),
        (200, "succeeded", True),
        (180, "succeeded", False),
        (120, "failed", True),
        (60, "succeeded", False),
    ]


@pytest.mark.parametrize("release", [V050])
def test_a_cron_schedule_that_an_old_worker_has_started_has_not_run(etcd, old_run_at):
    control = etcd.client.schedule_control("job")
    while (status := control.status()) is None:
        assert old_run_at(70, 0.5, {"cron": "* * * * *"}) is None
    assert (status.runs, status.last_success) == ((), None)
