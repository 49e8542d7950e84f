"""A copy that has left its recovery to a leader decides again when that leader is gone."""

import shutil
import signal

import pytest
import trio

from tests.free_port import free_port
from tests.polling import until
from tests.server.node.application import application
from tests.system.cluster import cluster_of
from trioetcd.actors.wal.log_end import write_end
from trioetcd.server.healing.source import HealingSource
from trioetcd.wire.errors import NotLeader


@pytest.mark.slow
async def test_an_embedded_copy_decides_again(autojump_clock, monkeypatch, caplog):
    def refuse(*_, **__):
        raise NotLeader

    async def stop_as_copy(host):
        parts = app.nodes[host].parts
        await app.stop(host)
        path = parts.storage.log_writer.directory.removesuffix("wal") + "log-end"
        write_end(
            parts.seams.disk,
            path,
            parts.storage.log_writer.metadata,
            parts.storage.log_writer.end._replace(offset=1 << 20),
        )

    async with application() as app:
        await app.put("config/x", "1")
        with monkeypatch.context() as patch:
            patch.setattr(HealingSource, "_check", refuse)
            await stop_as_copy("a")
            app.start("a")
            await trio.sleep(10)
            assert "abstaining" in caplog.text
            await app.stop("b", wipe=True)
            await stop_as_copy("c")
        await app.serve("b", "c", wait_for="a")
        assert await app.text("a", "config/x") == "1"


@pytest.mark.realtime
async def test_a_copy_in_a_process_of_its_own_decides_again(tmp_path, nursery):
    async def roll_back(member):
        await member.end()
        for folder in ("member/wal", "member/snap"):
            shutil.rmtree(member.home / "data" / folder)
            shutil.copytree(member.home / "copy" / folder, member.home / "data" / folder)

    async def abstains():
        return "abstaining" in latest.log

    async with cluster_of("trioetcd", tmp_path) as cluster:
        *others, latest = cluster.members.values()
        for member in (*others, latest):
            await member.end(signal.SIGTERM)
            shutil.copytree(member.home / "data", member.home / "copy")
            member.start()
            await cluster.leader()
        await latest.end(signal.SIGTERM)
        await roll_back(latest)
        dialed, latest.peer_port = latest.peer_port, free_port()  # so that no leader can heal it
        latest.start()
        await until(abstains, 60, "the copy abstains")
        for member in others:
            await roll_back(member)
        await cluster.network.serve(latest.name, dialed, latest.peer_port, nursery)
        for member in others:
            member.start()
        await cluster.leader(within=90)
        await cluster.alike()
        assert len(cluster.running) == 3
        assert "starting again" in latest.log
