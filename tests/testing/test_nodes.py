"""Clusters in one program: where their data are, and what is said when one cannot begin."""

import os
import time
from pathlib import Path

import pytest
import trio

from trioetcd import NodeSettings, StartError, open_node
from trioetcd.testing import open_cluster
from trioetcd.wire.support import durable_files


@pytest.mark.slow
async def test_a_cluster_on_disk_keeps_its_data(tmp_path: Path):
    settings = NodeSettings(data_dir=tmp_path, fsync=False)
    for number in range(2):
        async with open_cluster(2, settings=settings) as cluster, cluster.client() as client:
            assert await client.count_prefix("") == number
            await client.put(str(number), "x")
    assert sorted(os.listdir(tmp_path)) == ["member0", "member1"]


@pytest.mark.slow
async def test_a_virtual_clock_does_not_jump_past_a_slow_disk_or_a_password_hash(
    autojump_clock, tmp_path: Path, monkeypatch
):
    monkeypatch.setattr(durable_files, "sync_data", lambda _: time.sleep(0.03))
    settings = NodeSettings(data_dir=tmp_path, bcrypt_cost=8)
    async with open_node(settings) as node, node.client() as client:
        began = trio.current_time()
        await client.put("a", "1")
        await client.auth.add_user("alice", "secret")
        assert trio.current_time() - began < 0.1


@pytest.mark.slow
async def test_what_is_wrong_at_the_start_is_said_in_no_group():
    async with open_node(listen=["http://127.0.0.1:0"]) as node:
        with pytest.raises(StartError, match="address already in use"):
            async with open_cluster(2, listen=node.client_urls):
                pass
    with pytest.raises(ValueError, match="at least one member"):
        async with open_cluster(0):
            pass
    with pytest.raises(TypeError, match="a tuple"):
        async with open_cluster(1, listen="http://127.0.0.1:0"):  # type: ignore[arg-type]
            pass
