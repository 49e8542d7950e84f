"""A client moves to a renewed certificate without a failed call, a lost lease or a missed event."""

import os
from contextlib import asynccontextmanager

import pytest
import trio

from tests.cli.tools.secure_member import open_site, write
from tests.wire.certificates import forge
from trioetcd.client import Retry
from trioetcd.client.watch import Watching
from trioetcd.wire.grpc.client.channel import CERTIFICATE_SECONDS, RENEWAL_RETRY_SECONDS
from trioetcd.wire.support.tasks import background_tasks

pytestmark = pytest.mark.slow
SOON = 3 * CERTIFICATE_SECONDS
LOGIN = {"user": "app", "password": "secret"}


@pytest.fixture
async def site(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    async with open_site() as site:
        site.first = site.issue("app", site.old)
        yield site


async def serials(site) -> list[int]:
    """Those of the certificates of the client's connections."""
    rows = (await site.listing())["connected"]
    found = (row["certificate"] for row in rows if row["address"].startswith("10.0.0.7"))
    return sorted(int(certificate["serial"], 16) for certificate in found)


@asynccontextmanager
async def watching(client, key: str, **options):
    """Yields the values that a watch has delivered."""
    values = []

    async def read() -> None:
        async for batch in watch:
            values.extend(event.text for event in batch)

    async with client.watch(key, **options) as watch, background_tasks(read):
        yield values


@pytest.mark.parametrize("options", [{}, LOGIN, {"sync_endpoints": True}], ids=str)
async def test_calls_leases_and_watches_move_under_load(autojump_clock, site, options, caplog):
    await site.enable_authentication()
    written = []

    async def put() -> None:
        while not is_done:
            written.append(value := str(len(written)))
            await client.put("key", value)
            await trio.sleep(CERTIFICATE_SECONDS / 8)

    async with (
        site.client("app", retry=Retry(rounds=1), **options) as client,
        client.lease(ttl=5) as lease,
        watching(client, "key") as seen,
        watching(client, "idle") as idle,
    ):
        is_done = False
        async with trio.open_nursery() as nursery:
            nursery.start_soon(put)
            for _ in range(3):
                renewed = site.issue("app", site.new)
                await trio.sleep(SOON)
                assert await serials(site) == [renewed.serial]
            is_done = True
        await client.put("idle", "awake")
        await trio.sleep(1)
        assert (seen, idle, lease.is_lost) == (written, ["awake"], False)
    assert (await site.listing())["rejected"] == []
    assert not caplog.records


async def test_an_idle_watch_with_an_expired_token_moves(autojump_clock, site):
    await site.enable_authentication()
    async with site.client("app", **LOGIN) as client, watching(client, "key") as seen:
        await site.terminal.run(
            *site.flags, "user", "passwd", "app", "--interactive=false", stdin=b"secret\n"
        )
        renewed = site.issue("app", site.old)
        await trio.sleep(SOON)
        assert await serials(site) == [renewed.serial]
        await site.ctl("put key value")
        await trio.sleep(1)
        assert seen == ["value"]


@pytest.mark.parametrize("has_event", [True, False])
async def test_an_idle_watch_whose_history_is_compacted_moves_later(
    autojump_clock, site, has_event
):
    async with site.client("app") as client, watching(client, "key") as seen:
        for _ in range(3):
            await client.put("other", "value")
        await site.ctl("compaction 4")
        renewed = site.issue("app", site.old)
        await trio.sleep(SOON)
        assert await serials(site) == [site.first.serial, renewed.serial]
        if has_event:
            await client.put("key", "value")
        await trio.sleep(SOON if has_event else 700)  # until the periodic report of progress
        assert await serials(site) == [renewed.serial]
        assert seen == ["value"] * has_event


async def test_a_compaction_during_the_move_leaves_the_old_stream(
    autojump_clock, site, monkeypatch
):
    require_history = Watching._require_history

    async def then_compact(watch: Watching) -> None:
        await require_history(watch)
        await site.ctl("compaction 4")

    monkeypatch.setattr(Watching, "_require_history", then_compact)
    async with site.client("app") as client, watching(client, "key") as seen:
        for _ in range(3):
            await client.put("other", "value")
        renewed = site.issue("app", site.old)
        await trio.sleep(SOON)
        assert await serials(site) == [site.first.serial, renewed.serial]
        await client.put("key", "value")
        await trio.sleep(1)
        assert seen == ["value"]


async def test_a_watch_that_is_not_read_misses_nothing_despite_a_compaction(autojump_clock, site):
    async with site.client("app") as client, client.watch("key") as watch:
        site.issue("app", site.old)
        for number in range(3):
            await trio.sleep(SOON)
            await client.put("key", str(number))
        await site.ctl("compaction 4")
        assert [(await anext(watch)).events[0].text for _ in range(3)] == ["0", "1", "2"]


async def test_a_cache_moves_without_becoming_stale(autojump_clock, site):
    async with site.client("app") as client, client.cache("config/") as cache:
        renewed = site.issue("app", site.old)
        await trio.sleep(SOON)
        assert await serials(site) == [renewed.serial]
        await client.put("config/a", "value")
        await trio.sleep(1)
        assert (len(cache), cache.staleness) == (1, 0)


async def test_half_written_files_change_nothing(autojump_clock, site):
    intermediate = forge.authority("intermediate", site.old)
    renewed = forge.make("app", intermediate)
    files = {"app-key.pem": forge.key_pem(renewed.key), "app.pem": renewed.pem + intermediate.pem}
    async with site.client("app", retry=Retry(rounds=1)) as client, client.lease(ttl=5) as lease:
        for name, data in files.items():
            os.remove(name)
            for size in (None, *range(0, len(data) - 30, 100), len(renewed.pem)):
                if size is not None:
                    write(name, data[:size])
                await trio.sleep(CERTIFICATE_SECONDS)
                await client.put("key", "value")
            assert await serials(site) == [site.first.serial]
            write(name, data)
        await trio.sleep(SOON)
        assert (await serials(site), lease.is_lost) == ([renewed.serial], False)


async def test_a_certificate_that_is_rejected_is_tried_again_rarely(autojump_clock, site):
    async with site.client("app") as client, client.lease(ttl=5) as lease:
        site.issue("root", site.old)
        site.trust(site.old)
        renewed = site.issue("app", site.new)
        await trio.sleep(RENEWAL_RETRY_SECONDS)
        await client.put("key", "value")
        assert [row["times"] for row in (await site.listing())["rejected"]] == [1]
        site.trust(site.old, site.new)
        await trio.sleep(RENEWAL_RETRY_SECONDS)
        assert (await serials(site), lease.is_lost) == ([renewed.serial], False)


async def test_the_same_certificate_in_a_new_file_keeps_the_connection(autojump_clock, site):
    async with site.client("app") as client:
        await client.get("key")
        before = set(site.node.services.roster.records)
        write("app.pem", site.first.pem)
        await trio.sleep(SOON)
        assert set(site.node.services.roster.records) == before
