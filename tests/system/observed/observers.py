"""The table's columns.  An observer returns its current complaints, with members' names in them."""

import json
import re
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from typing import NamedTuple

import yaml

from tests.architecture.source import ROOT
from tests.cli.tools.ui.pages import open_pages
from tests.free_port import free_port
from tests.interop.processes import spawn
from tests.polling import until
from tests.prerequisites import require_program
from tests.system.observed.site import Site
from trioetcd.cli.ctl.member_http import get_page
from trioetcd.wire.net.network import Address, RealNetwork

# What is true of a busy machine, whose disk other tests fill too.
INCIDENTAL = re.compile(
    "the disk is slow|high latency|stalled, mostly while (?!reading long)|CPU limit"
    "|leader change often|lineages were not compared"
    "|Etcd(Slow|LongSteps|ManyLeaderChanges|DiskFillingUp)"
)
MINUTES = {"m": 1, "h": 60, "d": 24 * 60}
MIN_SECONDS = 3  # of a rule's durations, so that each includes several scrapes


class Complaint(NamedTuple):
    headline: str
    evidence: str = ""


type Observer = Callable[[], Awaitable[list[Complaint]]]


def _complaints(site: Site, findings: list[dict]) -> list[Complaint]:
    return [
        Complaint(site.with_names(one["what"]), site.with_names(one["evidence"]))
        for one in findings
        if not INCIDENTAL.search(one["what"])
    ]


def _is_grave(findings: list[dict]) -> bool:
    return any(one["severity"] != "advice" for one in findings)


async def doctor(site: Site) -> list[Complaint]:
    done = await site.ctl("doctor -w json")
    findings = json.loads(done.out)
    assert bool(done.status) == _is_grave(findings)
    return _complaints(site, findings)


@asynccontextmanager
async def web_page(site: Site) -> AsyncIterator[Observer]:
    async def page() -> list[Complaint]:
        overview = await browser.read("overview")
        if overview["health"] == "unknown":  # its next look is late, so it must not say "good"
            assert overview["is_outdated"]
            return [Complaint("the overview is outdated")]
        assert (overview["health"] != "good") == _is_grave(overview["findings"])
        return _complaints(site, overview["findings"])

    endpoints = site.endpoints()
    async with open_pages(endpoints=endpoints, flags=site.flags, network=RealNetwork()) as browser:
        yield page


def hurried_rules() -> str:
    """The shipped rules, with a second for each minute of their durations."""
    return re.sub(
        r"(for: |\[)(\d+)([mhd])\b",
        lambda found: f"{found[1]}{max(int(found[2]) * MINUTES[found[3]], MIN_SECONDS)}s",
        (ROOT / "deploy/monitoring/alerts.yaml").read_text().replace("[15m]) * 900", "[15m]) * 15"),
    )


def _configuration(site: Site) -> dict:
    targets = [
        {"targets": [f"127.0.0.1:{port}"], "labels": {"instance": name}}
        for name, port in site.http_ports.items()
    ]
    return {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": ["alerts.yaml"],
        "scrape_configs": [{"job_name": "etcd", "static_configs": targets}],
    }


@asynccontextmanager
async def prometheus(site: Site) -> AsyncIterator[Observer]:
    """A real Prometheus that has scraped all members."""
    home, port = site.cluster.home, free_port()
    (home / "alerts.yaml").write_text(hurried_rules())
    (home / "prometheus.yaml").write_text(yaml.safe_dump(_configuration(site)))

    async def ask(target: str) -> dict:
        address = Address("127.0.0.1", port)
        page = await get_page(RealNetwork(), address, None, f"/api/v1/{target}", [])
        return json.loads(page.body)["data"]

    async def has_scraped() -> bool:
        with suppress(OSError, ValueError):
            return len((await ask("query?query=etcd_server_id"))["result"]) == len(site.urls)
        return False

    async def alerts() -> list[Complaint]:
        firing = [one for one in (await ask("alerts"))["alerts"] if one["state"] == "firing"]
        texts = (f"{one['labels']['alertname']}: {one['annotations']['summary']}" for one in firing)
        return _complaints(site, [{"what": text, "evidence": ""} for text in texts])

    flags = "--config.file=prometheus.yaml", "--storage.tsdb.path=samples"
    command = [require_program("prometheus"), *flags, f"--web.listen-address=127.0.0.1:{port}"]
    with spawn(command, home, subprocess.DEVNULL, {}) as process:
        try:
            await until(has_scraped, 60, "Prometheus scrapes the members", interval=0.5)
            yield alerts
        finally:
            process.kill()
