"""Tests for macOS and Windows, which need only the installed package and pytest-trio.

They run under Wine, in a process that is disguised as macOS, and in a GitHub workflow.
"""

import asyncio
import importlib
import pkgutil
import urllib.request
import zoneinfo

import pytest

import trioetcd
from trioetcd.testing import serve, simulate
from trioetcd.wire.support import portability


def test_every_module_can_be_imported():
    need_torch = [f"trioetcd.compat.torchrun.{name}" for name in ("backend", "handler", "store")]
    programs = ["trioetcd.__main__", "trioetcd.wire.support.portability.linux_guardian"]
    for module in pkgutil.walk_packages(trioetcd.__path__, "trioetcd."):
        if module.name not in (*programs, *need_torch):
            importlib.import_module(module.name)


async def test_the_trio_client_and_a_node_in_memory(etcd_client):
    async with etcd_client.lock("l"):
        await etcd_client.put("a", 1)
    assert await etcd_client.text("a") == "1"


def test_time_zones_are_installed():
    assert "Europe/Berlin" in zoneinfo.available_timezones()


def test_the_blocking_and_asyncio_clients_over_tcp(etcd, tmp_path):
    async def put():
        async with trioetcd.aio.open_client(etcd.url) as client, client.lock("l"):
            await client.put("a", bytes(1 << 20))

    with etcd.client.watch("a") as watch:
        asyncio.run(put())
        assert len(next(watch).events[0].value) == 1 << 20
    saved = etcd.client.maintenance.save_snapshot(tmp_path / "snapshot")
    assert saved.size_bytes == (tmp_path / "snapshot").stat().st_size
    for page in ("metrics", "debug/vars"):
        with urllib.request.urlopen(f"{etcd.url}/{page}") as response:
            assert response.status == 200


def test_a_simulation():
    async def program(cluster):
        cluster.lose_power(await cluster.wait_leader())
        return await cluster.wait_leader()

    assert simulate(program, seed=1).startswith("member")


@pytest.mark.skipif(portability.NAME != "win32", reason="only Windows")
def test_what_windows_lacks_is_refused(tmp_path):
    settings = trioetcd.NodeSettings(data_dir=tmp_path / "data")
    with pytest.raises(trioetcd.StartError, match="on Windows"), serve(settings=settings):
        pass
    client = trioetcd.blocking.open_client(f"unix://{tmp_path}/s", retry=trioetcd.client.Retry(1))
    with client, pytest.raises(trioetcd.NoAnswer, match="on Windows"):
        client.get("a")
    assert not list(tmp_path.iterdir())
