"""What `doctor` and `top` say of read replicas."""

import json
import re
from dataclasses import replace

import pytest
import trio

from tests.cli.ctl.terminal import URL, Terminal, say
from tests.cli.tools.doctor.samples import GOOD, NOW, cluster, member, said_of
from tests.seams import open_node
from trioetcd import NodeSettings
from trioetcd.cli.ctl.session import error_text
from trioetcd.cli.tools.doctor.diagnosis import diagnose
from trioetcd.cli.tools.doctor.findings import Severity, grouped
from trioetcd.cli.tools.monitor.cluster_facts import KeysHash
from trioetcd.wire.errors import LogIncomplete, MemberDamaged, MemberDiskFull, OtherHistory
from trioetcd.wire.net.memory_network import MemoryNetwork

LATE = GOOD + "trioetcd_replica_lag_seconds 9\n"


def failing(number: int, error: str):
    return replace(member(number), status=None, error=error)


def of_another_cluster(**changes):
    replica = replace(member(4, leader=4), **changes)
    replica.status.header.cluster_id = 9
    return replica


@pytest.mark.parametrize(
    ("replica", "words"),
    [
        (of_another_cluster(), "belongs to another cluster"),
        (of_another_cluster(hash=KeysHash(78, 500, 3)), "belongs to another cluster"),
        (member(4), None),
        (replace(member(4), lag=6000), "is behind"),
        (member(4, LATE), "is behind"),
        (member(4, leader=0), "is partitioned from the cluster"),
        (failing(4, "refused"), "does not answer"),
        (failing(4, error_text(MemberDamaged())), "is damaged"),
        (failing(4, error_text(LogIncomplete())), "is damaged"),
        (failing(4, error_text(OtherHistory())), "has writes that the cluster lacks"),
        (failing(4, error_text(MemberDiskFull())), "is low on disk space"),
        (member(4, LATE + "trioetcd_disk_aside 1"), "is low on disk space"),
        (replace(member(4), hash=KeysHash(78, 500, 3)), "has data that differs from the voters'"),
        (replace(member(4), hash=KeysHash(78, 400, 3)), None),
    ],
)
def test_the_trouble_of_a_replica_is_one_warning(replica, words):
    found = diagnose(replace(cluster(), replicas=[replica]), [], NOW)
    expected = [(Severity.WARNING, f"the replica m4 {words}")] if words else []
    assert [(one.severity, one.what) for one in found] == expected


def test_the_same_trouble_of_two_replicas_is_one_sentence():
    down = [failing(number, "refused") for number in (4, 5)]
    [found] = grouped(diagnose(replace(cluster(), replicas=down), [], NOW))
    assert found.what == "the replicas m4, m5 do not answer"
    assert [line.split()[2] for line in found.fix[::2]] == ["m4", "m5"]


def test_without_a_leader_replicas_are_copies_to_keep():
    voters = [failing(number, "refused") for number in (1, 2, 3)]
    replicas = [member(4, LATE, leader=0), failing(5, "refused")]
    said = said_of(replace(cluster(*voters), replicas=replicas))
    assert re.search("the replica m4 knows of no leader .* keep its data", said)
    assert "the replica m5 does not answer" in said
    assert "is behind" not in said
    assert "member remove" not in said


@pytest.mark.slow
async def test_a_replica_that_a_new_cluster_has_left_behind_is_reported(autojump_clock):
    network = MemoryNetwork()
    terminal = Terminal(network)
    new, left = "http://127.0.0.1:7011", "http://127.0.0.1:7012"
    replica = NodeSettings(
        name="left", peer_urls=("http://127.0.0.1:7002",), join=(URL,), replica=True
    )

    async def run(settings: NodeSettings, url: str, task_status):
        with trio.CancelScope() as scope:
            async with open_node(settings, network=network, listen=[url]):
                task_status.started(scope)
                await trio.sleep_forever()

    async with trio.open_nursery() as nursery:
        old = await nursery.start(run, NodeSettings(name="old", joinable=True), URL)
        await nursery.start(run, replica, left)
        old.cancel()
        await trio.sleep(10)
        await nursery.start(run, NodeSettings(name="new"), new)
        for endpoints in [(new, left), (left, new)] * 3:
            done = await terminal.run("doctor", "--endpoints", ",".join(endpoints))
            assert done.out.startswith("1 of 1 members answer\n")
            assert f"warning: {left} is not in this cluster" in done.out
        nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_a_silent_endpoint_that_is_no_member_is_reported(autojump_clock):
    network, gone = MemoryNetwork(), "http://127.0.0.1:7012"
    async with open_node(network=network, listen=[URL]):
        done = await Terminal(network).run("doctor", "--endpoints", f"{gone},{URL}")
    assert f"warning: {gone} is not in this cluster" in done.out
    assert "it does not answer" in done.out


@pytest.mark.slow
async def test_a_silent_endpoint_may_be_a_member_that_is_yet_to_start(autojump_clock):
    network, later = MemoryNetwork(), "http://127.0.0.1:7012"
    terminal = Terminal(network)
    async with open_node(NodeSettings(joinable=True), network=network, listen=[URL]):
        await terminal.run("member", "add", "b", "--learner", "--peer-urls=http://127.0.0.1:7002")
        done = await terminal.run("doctor", "--endpoints", f"{later},{URL}")
    assert "has never started" in done.out
    assert "is not in this cluster" not in done.out


@pytest.mark.slow
async def test_replicas_with_and_without_a_client_port_are_shown_with_their_lag(autojump_clock):
    network = MemoryNetwork()
    terminal = Terminal(network)

    def replica(name: str, port: int, *listen: str):
        urls = (f"http://127.0.0.1:{port}",)
        settings = NodeSettings(name=name, peer_urls=urls, join=(URL,), replica=True)
        return open_node(settings, network=network, listen=listen)

    async def lags() -> list[int]:
        shown = r"replicas: inside \((\d+) entries behind\), served \((\d+) entries behind\)\n"
        return [int(lag) for lag in re.search(shown, await say(terminal, "doctor")).groups()]

    in_flight = 2  # `doctor` lists the alarms at both client ports, and each list is a log entry
    async with (
        open_node(NodeSettings(name="m", joinable=True), network=network, listen=[URL]),
        replica("inside", 7001) as inside,
        replica("served", 7002, "http://127.0.0.1:7003"),
    ):
        await trio.sleep(1)
        assert max(await lags()) <= in_flight
        rows = json.loads((await terminal.run("top", "--once", "-w=json")).out)["members"]
        assert [one["role"] for one in rows] == ["leader", "replica", "replica"]
        inside.parts.raft.set_room(False, 0)  # it appends nothing
        for _ in range(10):
            await say(terminal, "put", "a", "1")
        await trio.sleep(1)
        stalled, healthy = await lags()
        assert stalled >= 10
        assert healthy <= in_flight
