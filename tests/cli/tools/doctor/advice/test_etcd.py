"""Advice on clusters with members of Go's etcd, which run as real processes."""

import re
import shutil
from collections.abc import Sequence
from functools import partial

import pytest

from tests.cli.tools.doctor.advice.reader import Reader
from tests.interop.moving_cluster import MovingCluster, moving_cluster
from tests.polling import until

pytestmark = pytest.mark.realtime
ETCD = "etcd-3.5.1"
OF_BUSY_MACHINES = {"the disk", "stalled", "high latency"}


def reader_of(cluster: MovingCluster) -> Reader:
    reader = Reader(None, f"--endpoints={cluster.endpoints[0]}", "--command-timeout=30s")
    reader.look_seconds, reader.patience_seconds = 0.2, 60.0
    reader.ignored |= OF_BUSY_MACHINES
    return reader


async def test_a_member_of_etcd_that_has_lost_its_data_is_removed_and_added(tmp_path):
    with moving_cluster([ETCD] * 3, tmp_path) as (cluster, load):
        cluster.lead("m1")
        reader, lost = reader_of(cluster), cluster.members["m3"]
        lost.kill()
        shutil.rmtree(lost.data_dir)
        await reader.expect(
            "m3 does not answer",
            advice=[
                "# if its data is lost:",
                "and start it with an empty data directory and the variables",
            ],
        )
        await reader.run_advised("member remove")
        for name, value in re.findall(r'ETCD_(\w+)="(.*)"', await reader.run_advised("member add")):
            lost.flags.append(f"--{name.lower().replace('_', '-')}={value}")
        await reader.expect("has never started")
        lost.start()
        load.stop()
        await reader.expect_no_finding()
        cluster.check_hashes()
        assert load.acknowledged
        assert not load.lost()


async def test_a_move_from_etcd_is_finished(tmp_path):
    with moving_cluster(["trioetcd", "trioetcd", ETCD], tmp_path) as (cluster, load):
        load.stop()
        reader = reader_of(cluster)
        await reader.expect(
            "the cluster is moving between etcd and trioetcd",
            "lineages were not compared",
            advice=["continue with the next member", "migrate check"],
        )
        checked = await reader.terminal.run(*reader.flags, "migrate", "check")
        [following] = re.findall(r"one member after the other: (.*)", checked.out)
        cluster.replace(following, "trioetcd")
        await reader.expect_no_finding()


async def test_the_leader_of_a_mixed_cluster_can_stop_after_a_handover(tmp_path):
    async def ask(advice: Sequence[str] = ()) -> bool:
        done = await reader.terminal.run(*reader.flags, "doctor", "--can-stop=m1")
        reader.advice = done.out
        return all(words in done.out for words in advice) and bool(done.status) == bool(advice)

    with moving_cluster(["trioetcd", "trioetcd", ETCD], tmp_path) as (cluster, load):
        load.stop()
        cluster.lead("m1")
        reader = reader_of(cluster)
        await until(partial(ask, advice=["and then ask again", "move the leadership back"]))
        move_back = reader.advice.splitlines()[-1]
        await reader.run_advised("move-leader")
        await until(ask)
        reader.advice = move_back
        await reader.run_advised("move-leader")
        assert not await ask()
