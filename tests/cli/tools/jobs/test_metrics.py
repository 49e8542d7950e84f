"""`ctl job-metrics`, and the alert rules that use its figures."""

import re
import subprocess
from functools import partial

import pytest
import trio
import yaml

from tests.architecture.source import ROOT
from tests.cli.ctl.terminal import say
from tests.cli.tools.jobs.samples import HOSTILE, run_job
from tests.docs.promtool import promtool_test
from tests.prerequisites import require_program
from trioetcd.wire.net.network import Address
from trioetcd.wire.support.tasks import background_tasks

ALERTS = ROOT / "deploy" / "monitoring" / "job-alerts.yaml"
UP = 'up{job="etcd-jobs"}'
AGE = 'trioetcd_queue_oldest_age_seconds{prefix="",queue="mails"}'
REVISION = 'trioetcd_queue_oldest_revision{prefix="",queue="mails"}'
OVERDUE = 'trioetcd_schedule_overdue_seconds{prefix="shop/",schedule="report"}'
PAUSED = 'trioetcd_schedule_paused{prefix="shop/",schedule="report"}'
# The series, the minutes for which they last, and the alert that fires then.
CASES = [
    ({AGE: "0+60", REVISION: "7+0"}, 14, None),
    ({AGE: "0+60", REVISION: "7+0"}, 18, "EtcdQueueStuck"),
    ({AGE: "1000+0", REVISION: "7+1"}, 2, "EtcdQueueStuck"),
    ({REVISION: "7+0"}, 18, "EtcdQueueStuck"),
    ({AGE: "30+0", REVISION: "7+1"}, 60, None),
    ({AGE: "0+0", REVISION: "0+0"}, 60, None),
    ({OVERDUE: "0+60", PAUSED: "0+0"}, 59, None),
    ({OVERDUE: "0+60", PAUSED: "0+0"}, 70, "EtcdJobNotSucceeded"),
    ({OVERDUE: "0+60", PAUSED: "1+0"}, 70, None),
    ({UP: "0+0"}, 11, "EtcdJobMetricsMissing"),
]


def samples(text):
    pairs = (line.rsplit(" ", 1) for line in text.splitlines() if not line.startswith("#"))
    return {series: float(value) for series, value in pairs}


@pytest.mark.slow
async def test_the_figures_of_the_alerts_grow_without_workers(terminal, client, autojump_clock):
    await trio.sleep_until(1)
    await client.queue("mails").put("x")
    await run_job(client.namespace("shop/"), "report", every=2)
    await trio.sleep_until(4)
    found = samples(await say(terminal, "job-metrics", "--namespace=,shop/"))
    assert (found[AGE], found[OVERDUE], found[PAUSED]) == (3, 2, 0)
    assert found[REVISION] == (await client.get_prefix("mails/"))[0].mod_revision
    used = set(re.findall(r"trioetcd_\w+", ALERTS.read_text(encoding="utf-8")))
    assert used <= {series.partition("{")[0] for series in found}


async def test_a_failed_read_fails_only_its_scrape(terminal, client, autojump_clock):
    async def scrape():
        async with await terminal.network.connect(Address("127.0.0.1", 2386)) as stream:
            await stream.send_all(b"GET /metrics HTTP/1.0\r\n\r\n")
            return b"".join([piece async for piece in stream]).decode()

    words = "job-metrics", "--listen=127.0.0.1:2386", "--schedule=report"
    async with background_tasks(partial(terminal.run, *words)):
        await trio.sleep(0.1)
        assert (await scrape()).startswith("HTTP/1.0 503")
        assert b'no schedule named "report"' in terminal.err.getvalue()
        await run_job(client, "report", "no table")
        assert (await scrape()).count('last_run_failed{prefix="",schedule="report"} 1\n') == 1


@pytest.mark.slow
async def test_prometheus_accepts_any_name(terminal, client):
    await client.queue(HOSTILE).put("x")
    await run_job(client, HOSTILE.encode() + b"\xff")
    text = await say(terminal, "job-metrics")
    assert text.replace("\n", "").isprintable()
    assert len(samples(text)) == text.count("# TYPE") == text.count("alert(1)") == 13
    await trio.run_process([require_program("promtool"), "check", "metrics"], stdin=text.encode())


@pytest.mark.slow
def test_the_rules_fire_for_their_faults_only(tmp_path):
    tests = [
        promtool_test({UP: "1+0"} | series, minutes, {alert: "warning"} if alert else {})
        for series, minutes, alert in CASES
    ]
    path = tmp_path / "tests.yaml"
    path.write_text(yaml.safe_dump({"rule_files": [str(ALERTS)], "tests": tests}), encoding="utf-8")
    subprocess.run([require_program("promtool"), "test", "rules", path], check=True)
