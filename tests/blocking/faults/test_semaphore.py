"""Processes that are paused and killed never exceed a semaphore's size among the valid holders."""

import signal
import subprocess
import sys
from contextlib import ExitStack

import pytest

from tests.blocking.faults import slot_holder
from tests.interop.etcd_programs import ROOT
from tests.polling import wait_until

pytestmark = pytest.mark.realtime


def test_paused_and_killed_holders_do_not_exceed_the_size(server, admin, tmp_path):
    def reports() -> list[tuple[int, int, float]]:
        lines = map(str.split, output.read_text().split("\n")[:-1])
        return [(int(pid), int(token), float(now)) for pid, token, now in lines]

    def wait_for_new_slots() -> None:
        start = admin.put("other", "").revision
        wait_until(
            lambda: set(running) <= {pid for pid, token, _ in reports() if token > start}, 60
        )

    def stop_a_holder(how: signal.Signals) -> subprocess.Popen:
        pid, token, _ = max(reports(), key=lambda report: report[1])
        victim = running.pop(pid)
        victim.send_signal(how)
        wait_until(lambda: all(kv.create_revision > token for kv in admin.get_prefix("slots/")), 60)
        wait_for_new_slots()
        return victim

    output, running = tmp_path / "reports", {}
    command = [sys.executable, "-m", slot_holder.__name__, server.address]
    with output.open("a") as file, ExitStack() as stack:
        for _ in range(slot_holder.SIZE + 2):
            process = stack.enter_context(subprocess.Popen(command, cwd=ROOT, stdout=file))
            stack.callback(process.kill)
            running[process.pid] = process
        wait_for_new_slots()
        paused = stop_a_holder(signal.SIGSTOP)
        paused.send_signal(signal.SIGCONT)
        running[paused.pid] = paused
        wait_for_new_slots()
        stop_a_holder(signal.SIGKILL)

    valid: dict[int, list[float]] = {}
    for _, token, now in reports():
        valid.setdefault(token, []).append(now)
    holders = [sum(one[0] <= now <= one[-1] for one in valid.values()) for *_, now in reports()]
    assert max(holders) == slot_holder.SIZE
