"""Past changes are complete on every server and through every proxy, however late they arrive."""

from __future__ import annotations

from contextlib import ExitStack

import pytest
import trio

from tests.cli.ctl.terminal import Terminal, open_terminal, say
from tests.cli.ctl.users import ROOT, enable_users
from tests.client.conftest import SERVERS, open_server
from tests.interop.proxy_process import running_proxy
from trioetcd import open_client
from trioetcd.cli.ctl import replay
from trioetcd.client import delete, key, put
from trioetcd.client.watch import WatchRange
from trioetcd.wire.grpc.client.calls import ClientStreamingCall

pytestmark = pytest.mark.slow
ALICE = "--user=alice:secret"
LATE_SECONDS = 2.0


def delay_events(monkeypatch) -> None:
    """Messages about keys under app/ come late, as from a server that reads a long history."""
    held, real = {}, ClientStreamingCall.receive

    async def receive(stream):
        if stream not in held:
            message = await real(stream)
            is_late = b"app/" in bytes(message or b"")
            held[stream] = message, trio.current_time() + LATE_SECONDS * is_late
        await trio.sleep_until(held[stream][1])
        return held.pop(stream)[0]

    monkeypatch.setattr(ClientStreamingCall, "receive", receive)


@pytest.mark.realtime
@pytest.mark.sweep("3.5")
@pytest.mark.parametrize("proxy", ["direct", "trioetcd", "go"])
@pytest.mark.parametrize("kind", SERVERS)
async def test_silence_is_not_taken_for_the_end(kind, proxy, tmp_path, monkeypatch):
    versions = {"app/never": 0, "app/once": 2, "app/full": 1000, "app/more": 1100}

    async def toggle(name: str) -> None:
        await client.txn([key(name).version == 0], then=[put(name, "")], otherwise=[delete(name)])

    async def check(count: int, *words: str) -> None:
        out = await say(Terminal(None), *words, ALICE, f"--endpoints={url}")
        assert len(out.splitlines()) == count, words

    async with open_server(kind, tmp_path) as url:
        async with open_client(url) as client:
            async with trio.open_nursery() as nursery:
                for name, count in versions.items():
                    for _ in range(count):
                        nursery.start_soon(toggle, name)
            await client.put("other", "")
            await enable_users(client, {"alice": ["app/"]})
        with ExitStack() as stack:
            if proxy != "direct":
                program = "etcd-3.5.1" if proxy == "go" else proxy
                started = running_proxy(tmp_path / "proxy", f"--endpoints={url}", kind=program)
                url = (await trio.to_thread.run_sync(stack.enter_context, started)).client_url
            delay_events(monkeypatch)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(check, 5, "export", "app/", "--since=1")
                for name, count in versions.items():
                    nursery.start_soon(check, count, "history", name)
                    nursery.start_soon(check, min(count, 3), "history", name, "--limit=3")


@pytest.mark.parametrize("is_large", [False, True])
async def test_without_reports_a_range_is_exact_or_refused(is_large, monkeypatch, autojump_clock):
    async def reports_of(_):
        return replay._Reports.NEVER

    async def export(since: int, user: str):
        return await terminal.run("export", "app/", f"--since={since}", user)

    async with open_terminal(max_txn_ops=4) as terminal, terminal.client() as client:
        for name in ("x", "app/a", "app/b", "app0", "app/c"):
            await client.put(name, "")
        await client.delete("app/c")
        for _ in range(6):
            last = (await client.put("x", "")).revision
        await client.compact(3)
        await enable_users(client, {"alice": ["app/"]})
        expected = {since: await export(since, ROOT) for since in range(1, last)}
        monkeypatch.setattr(replay, "_reports_of", reports_of)
        monkeypatch.setattr(replay, "COUNTED_KEYS", 1 if is_large else 9)
        for since, printed in expected.items():
            assert await export(since, ROOT) == printed
            done = await export(since, ALICE)
            assert "--endpoints" in done.err and done.status if is_large else done == printed
        assert (await terminal.run("du", "app/", ALICE)).status == 0


@pytest.mark.realtime
async def test_history_is_complete_during_a_burst_of_other_watchers(tmp_path):
    async def check() -> None:
        out = await say(Terminal(None), "history", "k", f"--endpoints={url}")
        assert len(out.splitlines()) == 2

    async def drain() -> None:
        with trio.move_on_after(4):
            while True:
                await stream.receive()
        await watch.aclose()

    async with open_server("3.5", tmp_path) as url, open_client(url) as client:
        await client.put("other", "")
        await client.compact(2)
        await client.put("k", "")
        await client.delete("k")
        await client.put("other", "")
        async with client.watch("other") as watch, trio.open_nursery() as nursery:
            stream = watch._stream
            for _ in range(3000):
                await stream.send(WatchRange(b"other").request(1))
            nursery.start_soon(drain)
            for _ in range(10):
                nursery.start_soon(check)
