"""The simulator itself: the same seed is the same run, and a broken server is detected."""

import os
import subprocess
import sys
from dataclasses import replace
from itertools import count
from pathlib import Path

import pytest
import trio

from tests.sim.checks.violations import (
    Divergence,
    IncompleteLeader,
    LostWrite,
    SplitBrain,
    TwoLeaders,
    UnsyncedState,
    Violation,
)
from tests.sim.cluster import Cluster, run_scenario, simple_settings
from tests.sim.scenario import Scenario
from tests.sim.simulation import Outcome, simulate
from trioetcd.actors.mvcc.store import Store
from trioetcd.actors.raft.core.leader import StallDetector
from trioetcd.actors.raft.status import RaftStatus
from trioetcd.server.api.pipeline import reads
from trioetcd.server.api.pipeline.leases_router import LeasesRouter
from trioetcd.server.api.services.watch import StreamSink
from trioetcd.server.healing.identity import IdentityFile
from trioetcd.server.node.seams import Seams
from trioetcd.testing.disk import _File
from trioetcd.testing.trace import Trace

ROOT = Path(__file__).resolve().parent.parent.parent
SHORT = Scenario(
    members=3,
    features=("real-storage", "watches", "auth", "quotas", "backup", "founders"),
    faults=("power-loss", "failed-write", "wiped-volume"),
    seconds=1.0,
)
PLAIN = Scenario(members=3, features=(), faults=(), seconds=1.0)  # only reads and writes
SEEDS_TO_FIND = 40  # a broken server usually fails one of the first four

ONE_RUN = f"""
from tests.sim.simulation import Scenario, simulate
print(simulate(19, {SHORT!r}).digest)
"""


@pytest.fixture(scope="module")
def first_run() -> tuple[Outcome, list[str]]:
    lines: list[str] = []
    return simulate(19, SHORT, Trace(lines.append)), lines


@pytest.mark.slow
def test_the_same_seed_is_the_same_run(first_run):
    lines: list[str] = []
    outcome = simulate(19, SHORT, Trace(lines.append))
    assert (outcome, lines) == first_run
    assert outcome.operations > 10


@pytest.mark.slow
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


@pytest.mark.slow
def test_another_seed_is_another_run():
    alone = replace(PLAIN, members=1)
    assert simulate(18, alone).digest != simulate(19, alone).digest


def find(**scenario) -> None:
    """Run seeds until one fails."""
    for seed in range(SEEDS_TO_FIND):
        simulate(seed, replace(PLAIN, **scenario))


def test_a_disk_that_ignores_syncs_is_detected(monkeypatch):
    sync = _File.datasync
    monkeypatch.setattr(_File, "datasync", lambda file: "/wal" in file._path or sync(file))
    with pytest.raises(UnsyncedState, match="before the sync"):
        find(members=1, faults=("power-loss",))


@pytest.mark.slow
def test_elections_because_of_slow_syncs_are_detected(monkeypatch):
    """As in 0.4.0: `log-end` delays the log, and a write that spans two checks counts as stuck."""

    def is_stuck(stalls: StallDetector, voters) -> bool:
        return stalls._late_write.count(stalls._log.oldest_write or None) > 0

    def shared_thread(*seams, **more) -> Seams:
        return replace(Seams(*seams, **more), file_executor=None)

    monkeypatch.setattr(StallDetector, "_cannot_store", is_stuck)
    monkeypatch.setattr("trioetcd.testing.member.Seams", shared_thread)
    monkeypatch.setattr("tests.sim.faults.disks.SYNC_SECONDS", (0.7,))
    with pytest.raises(Violation, match=r"syncs of 0.7 s have cost m\d the leadership"):
        find(faults=("slow-sync",))


@pytest.mark.slow
def test_refusing_writes_that_would_fit_is_detected(monkeypatch):
    """As in 0.4.0: a member stops writing when it has no space for a defragmentation."""
    reserving = [replace(one, reserve_defrag_space=True) for one in simple_settings(3)]
    monkeypatch.setattr("tests.sim.simulation.simple_settings", lambda _: reserving)
    with pytest.raises(Violation, match=r"no write commits .* during \['low-disk'"):
        find(faults=("low-disk",))


@pytest.mark.slow
def test_ignoring_a_failure_to_save_a_healing_is_detected(monkeypatch):
    """As in 0.4.0.  A member on its old volume then elects a leader that lacks entries."""
    monkeypatch.setattr(IdentityFile, "require_saved", lambda file, part: file.save())
    with pytest.raises((LostWrite, SplitBrain, Divergence, TwoLeaders, IncompleteLeader)):
        find(faults=("failed-identity-write", "old-volume"))


@pytest.mark.slow
@pytest.mark.core
def test_reads_without_a_read_index_are_detected(monkeypatch):
    always = property(lambda self: True, lambda self, value: None)
    monkeypatch.setattr(RaftStatus, "reads_open", always)
    with pytest.raises(Violation, match="had been seen before"):
        find(faults=("slow-link",), pause=0.1)


@pytest.mark.slow
@pytest.mark.core
def test_a_partly_visible_transaction_is_detected(monkeypatch):
    hide = Store.begin_unpublished

    def show_it(store: Store) -> None:
        hide(store)
        store.has_unpublished = False

    monkeypatch.setattr(Store, "begin_unpublished", show_it)
    # Either a client or the observer is the first to see a part of a transaction.
    with pytest.raises(Violation, match=r"at a revision where there was|^PutAll.*; the log has \("):
        find(members=1, features=("small-steps",), pause=0.001)


@pytest.mark.slow
@pytest.mark.core
def test_a_watch_that_loses_a_response_is_detected(monkeypatch):
    numbers = count(1)
    offer = StreamSink.offer

    def forgetful(sink: StreamSink, frame: bytes) -> bool:
        return True if next(numbers) % 10 == 0 else offer(sink, frame)

    monkeypatch.setattr(StreamSink, "offer", forgetful)
    with pytest.raises(Violation, match="missed"):
        find(members=1, features=("watches",), pause=0.1)


@pytest.mark.slow
def test_discarding_late_read_indexes_is_detected(monkeypatch):
    confirm = reads._PendingReads._confirm

    def only_the_latest(pending, attempt: int, index: int, now: float) -> None:
        if attempt == pending._reads.attempts:
            confirm(pending, attempt, index, now)

    monkeypatch.setattr(reads._PendingReads, "_confirm", only_the_latest)
    with pytest.raises(Violation, match="without a fault"):
        find(features=("high-latency",))


@pytest.mark.slow
@pytest.mark.core
def test_lease_responses_from_a_lagging_leader_are_detected(monkeypatch):
    def unconfirmed(self, queries, reply) -> None:
        self.local.ask(queries, reply)

    async def play(cluster: Cluster) -> None:
        (await cluster.leader()).slow_disk(0.3)
        async with cluster.client(1, patient=True) as client:
            with trio.move_on_after(30):
                await client.churn_leases()

    monkeypatch.setattr(LeasesRouter, "_ask_here", unconfirmed)
    stale = pytest.RaisesExc(Violation, match="after its revoke|reports the keys")
    with pytest.RaisesGroup(stale, flatten_subgroups=True):
        run_scenario(0, play)
