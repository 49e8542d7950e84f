"""Settings parse a burst of changes once, and never lag behind `wait_revision`."""

from __future__ import annotations

from dataclasses import dataclass

import pytest
import trio

from tests.client.conftest import CHANNELS
from tests.seams import open_node


@pytest.mark.parametrize("channel", CHANNELS)
async def test_a_burst_is_parsed_a_few_times(autojump_clock, channel):
    @dataclass(frozen=True)
    class Config:
        limits: dict[str, int]

        def __post_init__(self):
            parsed.append(len(self.limits))

    parsed = []
    async with open_node() as node, channel(node) as client:
        await client.put("app/limits/first", 0)
        async with client.settings("app/", Config) as config:
            changes = config.changes()
            async with trio.open_nursery() as nursery:
                for number in range(200):
                    nursery.start_soon(client.put, f"app/limits/{number}", number)
            await trio.sleep(1)
            assert len((await anext(changes)).limits) == parsed[-1] == 201
            assert len(parsed) < 20


async def test_a_write_is_visible_after_wait_revision(client):
    @dataclass(frozen=True)
    class Config:
        limit: int = 0

    async with client.settings("app/", Config) as config:
        for number in range(30):
            await config.wait_revision((await client.put("app/limit", number)).revision)
            assert config.current.limit == number
