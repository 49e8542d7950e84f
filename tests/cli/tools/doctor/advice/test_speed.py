"""Advice on slow disks, slow networks and greedy clients."""

from contextlib import suppress

import pytest
import trio

from tests.cli.tools.doctor.advice.operator import Operator, operate
from trioetcd.cli.tools.doctor import diagnosis, performance
from trioetcd.server.api.pipeline import write_queues
from trioetcd.wire.errors import TooManyRequests
from trioetcd.wire.support.tasks import background_tasks

pytestmark = pytest.mark.slow


def test_a_slow_disk_is_replaced():
    async def play(operator: Operator) -> None:
        async def write() -> None:
            async with operator.cluster.connect(operator["m1"]) as connection:
                while True:
                    await connection.call("KV/Put", key=b"key")
                    await trio.sleep(0.1)

        async with background_tasks(write):
            operator["m1"].slow_disk(0.05)
            await operator.expect(
                "the disk is slow to write the log", advice=["give the member a faster disk"]
            )
            operator["m1"].slow_disk(0)
            await operator.expect_health()

    operate(play, 1)


def test_a_slow_network_is_repaired(monkeypatch):
    async def play(operator: Operator) -> None:
        operator.cluster.slow_links(0.3)
        await operator.expect(
            "m1, m2, m3 have a high latency to other members",
            advice=["repair the network", "if the latency has to stay"],
        )
        operator.network.calm()
        await operator.expect_health()

    monkeypatch.setattr("trioetcd.server.peer.link.ROUND_TRIP_INTERVAL", 3.0)
    monkeypatch.setattr(performance, "SAMPLES", 10)
    operate(play)


def test_a_longer_election_timeout_outlasts_the_outages_of_a_network():
    async def play(operator: Operator) -> None:
        async def interrupt_leaders() -> None:
            for _ in range(5):
                leader = await operator.cluster.leader(30)
                operator.network.cut([leader.name], ["m1", "m2", "m3"])
                await trio.sleep(3)
                operator.network.heal()
                await trio.sleep(2)

        await interrupt_leaders()
        await operator.expect(
            "seen the leader change often", advice=["--election-timeout may be too short"]
        )
        await operator.restart("m1", "m2", "m3", heartbeat_interval=0.5, election_timeout=5.0)
        await interrupt_leaders()
        await operator.expect_health()

    operate(play)


def test_a_member_catches_up_when_its_disk_responds(monkeypatch):
    async def play(operator: Operator) -> None:
        operator["m3"].hang_disk(20)
        for number in range(5):
            await operator.ctl(f"put key {number}")
        await operator.expect("m3 is behind the others", advice=["wait for it"])
        await operator["m3"].repair()
        await operator.expect_health()

    monkeypatch.setattr(diagnosis, "BEHIND_ENTRIES", 3)
    operate(play)


def test_a_throttled_client_sends_smaller_requests(monkeypatch):
    async def play(operator: Operator) -> None:
        value = bytes(10_000)

        async def write() -> None:
            while True:
                with suppress(TooManyRequests):
                    await connection.call("KV/Put", key=b"greedy", value=value)
                await trio.sleep_until(trio.current_time() // 1 + 1)

        async with (
            operator.cluster.connect(operator["m1"]) as connection,
            background_tasks(*[write] * 10),
        ):
            await operator.expect("was throttled by m1", advice=["send smaller requests"])
            assert "probe:" in await operator.run_advised("top --clients", "--once")
            value = b"small"
            await operator.expect_health()

    monkeypatch.setattr(write_queues, "WRITE_WINDOW", 1000)
    monkeypatch.setattr(write_queues, "may_queue", lambda queued_bytes, *_: queued_bytes < 5000)
    operate(play, 1)
