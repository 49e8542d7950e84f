"""Two processes use every recipe through a pause, a compaction, an outage and a full database."""

import json
import signal
import subprocess
import sys
import time
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.blocking.faults import application
from tests.interop.etcd_programs import ROOT
from tests.polling import wait_until
from trioetcd.wire.pb import etcdserverpb

pytestmark = pytest.mark.realtime
FAULT_SECONDS = application.TTL + 1.5
PROGRESS_SECONDS = 60
# Either process may get all runs, or all items.
SHARED = {"schedule", "queue"}
OWN = {recipe.__name__ for recipe in application.RECIPES} - SHARED


class Application:
    def __init__(self, process: subprocess.Popen, output: Path) -> None:
        self.process = process
        self._output = output

    def reports(self) -> list[list]:
        assert self.process.poll() is None, "the application has failed"
        return [json.loads(line) for line in self._output.read_text().split("\n")[:-1]]


@contextmanager
def started(address: str, output: Path):
    command = [sys.executable, "-m", application.__name__, address, output.name]
    with (
        output.open("a") as file,
        subprocess.Popen(command, cwd=ROOT, stdin=subprocess.PIPE, stdout=file) as process,
    ):
        try:
            yield Application(process, output)
        finally:
            process.kill()


def wait_until_none(missing) -> None:
    wait_until(lambda: not missing(), PROGRESS_SECONDS, missing, interval=0.1)


def wait_for_progress(*applications: Application, recipes: set[str] = OWN) -> None:
    known = {one: len(one.reports()) for one in applications}

    def idle_recipes() -> set[str]:
        active = [{report[0] for report in one.reports()[known[one] :]} for one in applications]
        return (recipes - set.intersection(*active)) | (SHARED - set.union(*active))

    wait_until_none(idle_recipes)


def set_alarm(admin, action: str) -> None:
    member = admin.cluster.members()[0].id
    request = etcdserverpb.AlarmRequest(action=action, memberID=member, alarm="NOSPACE")
    admin.call("/etcdserverpb.Maintenance/Alarm", request, etcdserverpb.AlarmResponse)


def take_down(server) -> None:
    """A single member of Go's etcd can lose acknowledged writes if it is killed (issue 14370)."""
    if server.kind == "trioetcd":
        server.kill()
    else:
        server.stop()


def test_all_recipes_recover_and_keep_their_guarantees(server, admin, tmp_path):
    with started(server.address, tmp_path / "a") as a, started(server.address, tmp_path / "b") as b:
        wait_for_progress(a, b)

        a.process.send_signal(signal.SIGSTOP)
        time.sleep(FAULT_SECONDS)
        wait_for_progress(b, recipes=OWN - {"double_barrier"})
        admin.compact(admin.put("other", "").revision, physical=True)
        take_down(server)  # so that the paused process cannot read on from its old streams
        server.start()
        a.process.send_signal(signal.SIGCONT)
        wait_for_progress(a, b)

        take_down(server)
        time.sleep(FAULT_SECONDS)
        server.start()
        wait_for_progress(a, b)

        set_alarm(admin, "ACTIVATE")
        time.sleep(1)
        set_alarm(admin, "DEACTIVATE")
        wait_for_progress(a, b)

        check_history(lambda name: [one[1:] for one in a.reports() + b.reports() if one[0] == name])


def check_history(reports_of) -> None:
    for recipe in ("lock", "leadership"):
        tokens = [token for _, token in sorted(reports_of(recipe))]
        assert tokens == sorted(tokens), f"the writes of two holders of the {recipe} overlap"
    for recipe in ("schedule", "stm"):
        results = [result for (result,) in reports_of(recipe)]
        assert len(results) == len(set(results)), f"the {recipe} has repeated a result"
    stored = {item for (item,) in reports_of("producer")}
    wait_until_none(lambda: stored - {item for _, item, _ in reports_of("queue")})
    jobs = reports_of("queue")
    finished = {item: token for step, item, token in jobs if step == "finished"}
    assert [item for _, item, token in jobs if token > finished.get(item, token)] == []
