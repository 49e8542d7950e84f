"""The directory in which queues and schedules enter their names."""

from __future__ import annotations

import trio

from tests.client.conftest import cut_off
from trioetcd import open_node
from trioetcd.client.recipes import directory
from trioetcd.client.recipes.directory import QUEUES, SCHEDULES, DirectoryEntry, entries


async def test_a_client_checks_an_entry_rarely_and_inside_its_namespace(
    autojump_clock, monkeypatch
):
    monkeypatch.setattr(directory, "RECHECK_SECONDS", 1)
    async with open_node() as node, node.client() as client:
        shop = client.namespace("shop/")
        await DirectoryEntry(shop, QUEUES, b"a/b", b"kind").ensure()
        assert await entries(shop, QUEUES) == {b"a/b": b"kind"}
        assert await entries(client, QUEUES) == await entries(shop, SCHEDULES) == {}

        await client.delete_prefix("shop/")
        again = DirectoryEntry(client.namespace("shop/"), QUEUES, b"a/b")
        await again.ensure()
        assert await entries(shop, QUEUES) == {}
        await trio.sleep(1)
        await again.ensure()
        assert await entries(shop, QUEUES) == {b"a/b": b""}


async def test_an_entry_is_written_after_an_outage(autojump_clock):
    async with cut_off() as (direct, client, served):
        entry = DirectoryEntry(client, QUEUES, b"jobs")
        await entry.ensure()
        assert trio.current_time() <= directory.CHECK_SECONDS + 1
        async with served():
            await trio.sleep(directory.RETRY_SECONDS)
            await entry.ensure()
        assert await entries(direct, QUEUES) == {b"jobs": b""}
