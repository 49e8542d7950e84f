"""Advice on members that respond and complete no write.  tests/system/observed has real disks."""

import threading

import pytest

from tests.cli.ctl.terminal import open_terminal
from tests.cli.tools.doctor.advice.operator import Operator, operate
from tests.cli.tools.doctor.advice.reader import Reader
from trioetcd.cli.tools.monitor import cluster_facts
from trioetcd.server.metrics.disk_probe import DiskProbe

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("leader", ["m1", "m3"])
def test_a_member_serves_again_when_its_disk_responds(leader):
    async def play(operator: Operator) -> None:
        await operator.lead(leader)
        operator["m3"].hang_disk(40)
        first = await operator.terminal.run(*operator.flags, "doctor")
        assert "warning: m3 does not serve" in first.out
        await operator.expect(
            "m3 does not serve", advice=["its network in both directions", "stop no other member"]
        )
        await operator["m3"].repair()
        await operator.expect_health()

    operate(play)


def test_the_healthy_member_is_not_blamed_for_the_disks_of_a_majority():
    async def play(operator: Operator) -> None:
        for name in ("m2", "m3"):
            operator[name].hang_disk(20)
        await operator.expect(
            "the cluster commits nothing, although it has a leader",
            advice=["check the disks of all voters"],
        )
        await operator["m3"].repair()
        await operator.expect_health()

    operate(play)


@pytest.mark.realtime
async def test_the_first_run_waits_for_the_probe_of_a_disk(tmp_path, monkeypatch):
    responds = threading.Event()
    monkeypatch.setattr(DiskProbe, "_write", lambda _: responds.wait(60))
    monkeypatch.setattr(cluster_facts, "HUNG_DISK_SECONDS", 2.0)
    async with open_terminal(data_dir=tmp_path / "data") as terminal:
        assert "has a disk that hangs" in (await terminal.run("doctor")).out
        reader = Reader(terminal.network)
        await reader.expect("has a disk that hangs or fails", advice=["check its disk or volume"])
        responds.set()
        await reader.expect_no_finding()
