"""Settings parse a burst of changes once, and never lag behind `wait_revision`."""

from dataclasses import dataclass

import pytest
import trio

from tests.client.conftest import CHANNELS
from tests.seams import open_node
from trioetcd.client.recipes import settings

pytestmark = pytest.mark.slow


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


@dataclass(frozen=True)
class Limits:
    limits: dict[str, int]


async def test_sequential_puts_do_not_each_parse_all_keys(autojump_clock, monkeypatch):
    monkeypatch.setattr(settings, "PACE_SECONDS", 0.005)  # as with a hundred times as many keys
    parsed, parse = [], settings.parse_settings
    monkeypatch.setattr(
        settings, "parse_settings", lambda *given: parsed.append(len(given[1])) or parse(*given)
    )
    async with open_node() as node, node.client() as client:
        await client.put("app/limits/0", 0)
        async with client.settings("app/", Limits) as config:
            for number in range(150):
                await client.put(f"app/limits/{number}", number)
                await trio.sleep(0.01)
            await trio.sleep(settings.MAX_PAUSE_SECONDS)
            assert len(config.current.limits) == 150
    assert sum(parsed) < 150 * 150 / 2 / 10


async def test_a_change_that_a_typo_follows_at_once_stays_in_use(autojump_clock, monkeypatch):
    monkeypatch.setattr(settings, "PACE_SECONDS", 100.0)
    async with open_node() as node, node.client() as client:
        await client.put("app/limits/a", 0)
        async with client.settings("app/", Limits) as config:
            for value in (1, 2, "three"):
                await client.put("app/limits/a", value)
                await trio.sleep(0.01)
            assert (config.current.limits, config.error is None) == ({"a": 2}, False)
