"""For each fault `doctor` has one finding, and following its advice brings the cluster back."""

from __future__ import annotations

import ast
import json
import re
from dataclasses import replace

import pytest
import trio

from tests.architecture.source import ROOT
from tests.cli.ctl.terminal import Terminal, say
from trioetcd import NodeSettings
from trioetcd.actors.backend.engine import MemoryEngine
from trioetcd.actors.wal.memory_disk import MemoryDisk
from trioetcd.cli.ctl.command import all_commands
from trioetcd.cli.ctl.flags import GLOBAL
from trioetcd.cli.ctl.monitor import cluster_facts
from trioetcd.cli.util.command import all_commands as all_util_commands
from trioetcd.server.config.flags import BY_NAME
from trioetcd.testing.nodes import Cluster, open_cluster
from trioetcd.wire.support.timing import long_steps

SETTLE_SECONDS = 6  # until members report their failing dials, and count as connected
JOIN = ("http://member0:2379",)


class Operator:
    """Looks at the cluster through member0, and starts members."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.terminal = Terminal(cluster._network.host("terminal"))

    async def ctl(self, line: str) -> str:
        return await say(self.terminal, "--endpoints", *JOIN, *line.split())

    async def findings(self) -> list[dict]:
        await trio.sleep(SETTLE_SECONDS)
        found = json.loads((await self.terminal.run("--endpoints", *JOIN, "doctor", "-w=json")).out)
        return [one for one in found if "has full access" not in one["what"]]

    async def advice(self, what: str) -> str:
        """The advice of the only finding."""
        found = await self.findings()
        assert [one["what"] for one in found] == [what]
        return "\n".join(found[0]["mend"])

    async def start(self, name: str, *, is_empty: bool = False, **settings) -> None:
        member = self.cluster._members[name]
        member.settings = replace(member.settings, **settings)
        if is_empty:
            member.disk, member.engine = MemoryDisk(), MemoryEngine()
        await self.cluster.start(name)

    async def add(self, name: str, **settings) -> None:
        urls = {"peer_urls": (f"http://{name}:2380",), "client_urls": (f"http://{name}:2379",)}
        new = NodeSettings(name=name, **urls, **settings)
        await self.cluster._nursery.start(self.cluster.run_member, new, ())
        self.cluster.names.append(name)

    async def value_at(self, name: str) -> str:
        words = f"--endpoints={name}:2379", "get", "key", "--consistency=s", "--print-value-only"
        return (await say(self.terminal, *words)).strip()


@pytest.fixture
async def operator():
    """Tests have to name `autojump_clock` themselves: pytest-trio does not find it here."""
    async with open_cluster(3) as cluster:
        operator = Operator(cluster)
        await operator.ctl("put key value")
        await trio.sleep(SETTLE_SECONDS)
        yield operator


@pytest.mark.slow
async def test_a_dead_member_of_a_cluster_that_has_stalled_before_is_started_again(
    operator, autojump_clock
):
    for kind in ("calls", "reads", "entries", "log", "commits", "watches", "collector") * 20:
        long_steps().ended(kind, trio.current_time() - 1)
    await operator.cluster.stop("member2")
    assert "start it again" in await operator.advice("member2 does not answer")
    await operator.start("member2")
    assert await operator.findings() == []


@pytest.mark.slow
async def test_stalls_are_reported_while_they_last(operator, autojump_clock):
    async def stall() -> None:
        while True:
            long_steps().ended("reads", trio.current_time() - 1)
            await trio.sleep(0.3)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(stall)
        await operator.advice("member0, member1, member2 stalled, mostly while reading long ranges")
        nursery.cancel_scope.cancel()
    assert await operator.findings() == []


@pytest.mark.slow
async def test_a_member_that_has_lost_its_data_is_started_empty(operator, autojump_clock):
    members = await operator.ctl("member list")
    await operator.cluster.stop("member2")
    advice = await operator.advice("member2 does not answer")
    assert "start it with its usual settings and an empty data directory" in advice
    assert "member remove" not in advice
    await operator.start("member2", is_empty=True)
    await operator.advice("member2 has recovered lost log entries from a peer")
    assert await operator.value_at("member2") == "value"
    assert await operator.ctl("member list") == members


@pytest.mark.slow
async def test_a_learner_that_has_lost_its_data_is_started_empty(operator, autojump_clock):
    await operator.ctl("member add member3 --learner --peer-urls=http://member3:2380")
    peers = {f"member{n}": (f"http://member{n}:2380",) for n in range(4)}
    await operator.add("member3", initial_cluster=peers, joins=True)
    await trio.sleep(SETTLE_SECONDS)
    await operator.cluster.stop("member3")
    assert "an empty data directory" in str((await operator.findings())[0]["mend"])
    await operator.start("member3", is_empty=True)
    assert await operator.value_at("member3") == "value"


@pytest.mark.slow
async def test_a_partitioned_member_is_reconnected(operator, autojump_clock):
    operator.cluster.partition("member2")
    assert "check the network" in await operator.advice("member2 knows of no leader")
    operator.cluster.heal()
    assert await operator.findings() == []


@pytest.mark.slow
async def test_a_lost_majority_is_started_again_or_else_replaced(operator, autojump_clock):
    what = "member1, member2 do not answer, so the cluster has no quorum"
    await operator.cluster.stop("member1", "member2")
    assert "start it again" in await operator.advice(what)
    await operator.start("member1")
    await operator.advice("member2 does not answer")

    await operator.cluster.stop("member1")
    advice = await operator.advice(what)
    assert re.search("--force-new-cluster.* docs/operate/recovery.md, The majority is lost", advice)
    await operator.cluster.stop("member0")
    await operator.start("member0", force_new_cluster=True)
    for name in ("member1", "member2"):
        await trio.sleep(SETTLE_SECONDS)
        await operator.start(name, is_empty=True, join=JOIN)
    assert await operator.findings() == []
    assert await operator.value_at("member2") == "value"


@pytest.mark.slow
async def test_a_member_with_other_data_is_replaced(operator, autojump_clock, monkeypatch):
    async def wrong_at_member2(session, endpoint: str, revision: int):
        value, *rest = await hash_at(session, endpoint, revision)
        return value + ("member2" in endpoint), *rest

    hash_at = cluster_facts._hash_at
    with monkeypatch.context() as patch:
        patch.setattr(cluster_facts, "_hash_at", wrong_at_member2)
        advice = await operator.advice("the data of member2 differs from that of the other members")
    assert "an empty data directory, --join and --replace" in advice
    await operator.cluster.stop("member2")
    await operator.start("member2", is_empty=True, join=JOIN, replace=True)
    assert await operator.findings() == []
    assert await operator.value_at("member2") == "value"


@pytest.mark.slow
@pytest.mark.parametrize("way", ["start it with --join", "remove it again"])
async def test_a_member_that_has_never_started_is_started_or_removed(operator, autojump_clock, way):
    await operator.ctl("member add member3 --peer-urls=http://member3:2380")
    what = "a member at http://member3:2380 was added and has never started"
    advice = await operator.advice(what)
    assert way in advice
    if "--join" in way:
        await operator.add("member3", join=JOIN)
        await operator.advice("the cluster has 4 voters, an even number")
    else:
        await operator.ctl(re.findall(r"member remove \w+", advice)[0])
        assert await operator.findings() == []


def texts_of_doctor() -> list[str]:
    folder = ROOT / "trioetcd/cli/ctl/doctor"
    files = (
        file for file in folder.glob("*.py") if file.stem != "migrate"
    )  # it has etcd 2's flags
    nodes = (node for file in files for node in ast.walk(ast.parse(file.read_text())))
    texts = (node.value for node in nodes if isinstance(node, ast.Constant))
    return [text for text in texts if isinstance(text, str) and text.startswith("# ")]


@pytest.mark.slow
def test_the_pages_sections_and_flags_that_doctor_names_exist():
    commands = [*all_commands(), *all_util_commands()]
    flags = {*BY_NAME, *GLOBAL, *(name for command in commands for name in command.flags)}
    text = "\n".join(texts_of_doctor())
    assert set(re.findall(r"--([a-z-]*[a-z])\b(?!-)", text)) <= flags
    sections = re.findall(r"(docs/\S+\.md)(?:, ([A-Z].*))?", text)
    assert len(sections) > 8
    for page, title in sections:
        assert f"# {title}\n" in (ROOT / page).read_text() or not title, (page, title)
