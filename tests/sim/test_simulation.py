"""The simulator itself: the same seed is the same run, and a broken server is detected."""

from __future__ import annotations

import os
import subprocess
import sys
from dataclasses import replace
from itertools import count
from pathlib import Path

import pytest
import trio

from tests.sim.checks.linearizability import Violation
from tests.sim.cluster import Cluster, run_scenario
from tests.sim.simulation import Outcome, Scenario, simulate
from tests.sim.slowness import Slowness, simulate_slowness
from trioetcd.actors.mvcc.store import Store
from trioetcd.actors.raft.status import RaftStatus
from trioetcd.server.api.pipeline import reads
from trioetcd.server.api.pipeline.primary_lessor import PrimaryLessor
from trioetcd.server.api.services.watch import StreamSink
from trioetcd.testing.disk import _File
from trioetcd.testing.trace import Trace

ROOT = Path(__file__).resolve().parent.parent.parent
SHORT = Scenario(seconds=2.0, auth=True, real_storage=True)
PLAIN = Scenario(workers=0, holders=0, auth=False, real_storage=False)  # reads, writes and watches
SEEDS_TO_FIND = 12  # within which a broken server must be detected

ONE_RUN = """
from tests.sim.simulation import Scenario, simulate
print(simulate(19, Scenario(seconds=2.0, auth=True, real_storage=True)).digest)
"""


@pytest.fixture(scope="module")
def first_run() -> tuple[Outcome, list[str]]:
    lines: list[str] = []
    return simulate(19, SHORT, Trace(lines.append)), lines


def test_the_same_seed_is_the_same_run(first_run):
    lines: list[str] = []
    outcome = simulate(19, SHORT, Trace(lines.append))
    assert (outcome, lines) == first_run
    assert outcome.operations > 20


def test_it_is_the_same_run_in_another_process_that_hashes_differently(first_run):
    environment = {**os.environ, "PYTHONHASHSEED": "12345"}
    ran = subprocess.run(
        [sys.executable, "-c", ONE_RUN],
        cwd=ROOT,
        env=environment,
        capture_output=True,
        text=True,
        check=True,
    )
    assert ran.stdout.strip() == first_run[0].digest


def test_another_seed_is_another_run(first_run):
    assert simulate(18, SHORT).digest != first_run[0].digest


def find(scenario: Scenario, seeds: range = range(SEEDS_TO_FIND)) -> None:
    """Run seeds until one fails."""
    for seed in seeds:
        simulate(seed, scenario)


def test_a_disk_that_ignores_syncs_is_detected(monkeypatch):
    monkeypatch.setattr(_File, "datasync", lambda self: None)
    with pytest.RaisesGroup(Exception, flatten_subgroups=True):
        find(Scenario(members=1, fault_interval=0.5))


def test_reads_without_a_read_index_are_detected(monkeypatch):
    always = property(lambda self: True, lambda self, value: None)
    monkeypatch.setattr(RaftStatus, "reads_open", always)
    with pytest.RaisesGroup(
        pytest.RaisesExc(Violation, match="had been seen before"), flatten_subgroups=True
    ):
        find(replace(PLAIN, seconds=6.0))


def test_a_partly_visible_transaction_is_detected(monkeypatch):
    hide = Store.begin_unpublished

    def show_it(store: Store) -> None:
        hide(store)
        store.has_unpublished = False

    monkeypatch.setattr(Store, "begin_unpublished", show_it)
    busy = replace(PLAIN, members=1, fault_interval=None, seconds=1.0, pause=0.005)
    with pytest.RaisesGroup(Violation, flatten_subgroups=True):
        find(busy, range(1, SEEDS_TO_FIND, 2))  # odd seeds cut transactions into steps


def test_a_watch_that_loses_a_response_is_detected(monkeypatch):
    numbers = count(1)
    offer = StreamSink.offer

    def forgetful(sink: StreamSink, frame: bytes) -> bool:
        return True if next(numbers) % 50 == 0 else offer(sink, frame)

    monkeypatch.setattr(StreamSink, "offer", forgetful)
    with pytest.RaisesGroup(pytest.RaisesExc(Violation, match="missed"), flatten_subgroups=True):
        find(replace(PLAIN, members=1, fault_interval=None, seconds=4.0))


def test_discarding_late_read_indexes_is_detected(monkeypatch):
    confirm = reads._PendingReads._confirm

    def only_the_latest(pending, attempt: int, index: int, now: float) -> None:
        if attempt == pending._reads.attempts:
            confirm(pending, attempt, index, now)

    monkeypatch.setattr(reads._PendingReads, "_confirm", only_the_latest)
    starved = pytest.RaisesExc(Violation, match="without a fault")
    with pytest.RaisesGroup(starved, flatten_subgroups=True):
        for seed in range(SEEDS_TO_FIND):
            simulate_slowness(seed, Slowness())


def test_lease_responses_from_a_lagging_leader_are_detected(monkeypatch):
    def unconfirmed(self, queries, reply) -> None:
        self.local.ask(queries, reply)

    async def play(cluster: Cluster) -> None:
        (await cluster.leader()).slow_disk(0.3)
        async with cluster.client(1, patient=True) as client:
            with trio.move_on_after(30):
                await client.churn_leases()

    monkeypatch.setattr(PrimaryLessor, "_ask_here", unconfirmed)
    stale = pytest.RaisesExc(Violation, match="after its revoke|reports the keys")
    with pytest.RaisesGroup(stale, flatten_subgroups=True):
        run_scenario(0, play)
