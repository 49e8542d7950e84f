"""Alert rules and dashboard ask for metrics that a member has, with labels that these have."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest
import trio
import yaml

from tests.architecture.source import ROOT
from tests.server.metrics.test_page import scrape
from tests.server.peer.cluster import three_members
from trioetcd.wire.support.timing import long_steps

ALERTS = ROOT / "docs" / "operate" / "alerts.yaml"
DASHBOARD = ROOT / "docs" / "operate" / "dashboard.json"
_SELECTED = re.compile(r"([a-z][a-z0-9_]+)\{([^}]*)\}")
_SERIES = re.compile(r"_(bucket|sum|count)$")
OF_PROMETHEUS = {"up"}


def expressions(path: Path) -> list[str]:
    if path == ALERTS:
        groups = yaml.safe_load(path.read_text(encoding="utf-8"))["groups"]
        return [rule["expr"] for group in groups for rule in group["rules"]]
    panels = json.loads(path.read_text(encoding="utf-8"))["panels"]
    return [target["expr"] for panel in panels for target in panel["targets"]]


async def test_every_metric_is_there(autojump_clock):
    async with three_members() as cluster:
        leader = await cluster.leader()
        assert leader.node is not None
        await leader.caller.put(b"a", b"1")
        long_steps().ended("reads", began=trio.current_time() - 1)  # else there are none to show
        found = await scrape(leader.node)
    for path in (ALERTS, DASHBOARD):
        asked = [pair for text in expressions(path) for pair in _SELECTED.findall(text)]
        assert len(asked) > 10
        for name, labels in asked:
            family = name if name in found.types else _SERIES.sub("", name)
            assert family in found.types or name in OF_PROMETHEUS, (path.name, name)
            own = set(re.findall(r"(\w+)!?=", labels)) - {"job"}
            assert own <= found.labels.get(family, set()), (path.name, name, own)


def test_prometheus_takes_the_rules():
    promtool = shutil.which("promtool")
    if promtool is None:
        pytest.skip("needs promtool, of Debian's package prometheus")
    subprocess.run([promtool, "check", "rules", str(ALERTS)], check=True)
