"""Past changes are complete on every server and through every proxy, however late they arrive."""

from contextlib import ExitStack

import pytest
import trio

from tests.cli.ctl.terminal import Terminal, open_terminal, say
from tests.cli.ctl.users import ROOT, enable_users
from tests.cli.tools.doctor.advice.operator import Operator, operate
from tests.client.conftest import SERVERS, open_server
from tests.interop.proxy_process import running_proxy
from tests.polling import until
from tests.system.cluster import cluster_of
from trioetcd import open_client
from trioetcd.cli.ctl import reliable_watches, replay
from trioetcd.cli.ctl.member_http import Page
from trioetcd.client import delete, key, put
from trioetcd.client.watch import Watch, WatchRange
from trioetcd.wire.errors import MemberDiskFull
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


def distrust_watches(monkeypatch, *first_verdicts: bool) -> None:
    verdicts = iter(first_verdicts)

    async def has_reliable_watches(_):
        return next(verdicts, False)

    monkeypatch.setattr(replay, "has_reliable_watches", has_reliable_watches)


@pytest.mark.parametrize("limit", [1, 2, 9])
async def test_old_etcd_is_searched_only_once(limit, monkeypatch, autojump_clock):
    searched, counts = [], replay.Replay._counts

    async def noted_counts(self, revisions):
        searched.extend(revisions)
        return await counts(self, revisions)

    distrust_watches(monkeypatch)
    monkeypatch.setattr(replay, "COUNTS_PER_CALL", 1)
    monkeypatch.setattr(replay.Replay, "_counts", noted_counts)
    async with open_terminal() as terminal, terminal.client() as client:
        for _ in range(2):
            await client.put("k", "v")
            await client.delete("k")
            for _ in range(40):
                last = (await client.put("other", "v")).revision
        shown = await say(terminal, "history", "k", f"--limit={limit}")
    assert len(shown.splitlines()) == min(limit, 4)
    assert len(searched) <= len(set(searched)) + 1 <= last


@pytest.mark.parametrize("step", ["_created", "_receive"])
@pytest.mark.parametrize("is_reliable", [True, False])
@pytest.mark.parametrize("names", [("m2",), ("m2", "m3")], ids="+".join)
def test_a_disk_that_fills_ends_a_replay_unless_another_endpoint_serves(
    names, is_reliable, step, monkeypatch
):
    async def play(operator: Operator) -> None:
        async def fill_first(watch, *arguments):
            gate = operator["m2"].node.parts.gate
            if gate.is_aside:
                return await real(watch, *arguments)
            operator["m2"].disk.room_bytes = 0
            with trio.CancelScope(shield=True):
                await until(lambda: gate.is_aside)
            watch._drop()  # the events that were on their way are lost
            return None if step == "_receive" else await real(watch)

        operator["m2"].disk.room_bytes = 1 << 30
        await trio.sleep(60)  # until the member notices that its disk has a limit
        operator.use(*names)
        real = getattr(Watch, step)
        monkeypatch.setattr(Watch, step, fill_first)
        with trio.fail_after(30):
            done = await operator.terminal.run(*operator.flags, "export", "--since=1")
        assert operator["m2"].node.parts.gate.is_aside
        if "m3" in names:
            assert (done.status, '"key"' in done.out) == (0, True), done
        else:
            assert (done.status, done.err) == (1, f"Error: {MemberDiskFull.text}\n")

    if not is_reliable:
        distrust_watches(monkeypatch)
    operate(play)


@pytest.mark.parametrize("page_keys", [1, 9])
async def test_without_reports_a_range_is_exact(page_keys, monkeypatch, autojump_clock):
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
        expected = {since: await export(since, ROOT) for since in (1, *range(3, last))}
        distrust_watches(monkeypatch)
        monkeypatch.setattr(replay, "PAGE_KEYS", page_keys)
        for since, printed in expected.items():
            assert await export(since, ROOT) == await export(since, ALICE) == printed
        assert (await terminal.run("du", "app/", ALICE)).status == 0


@pytest.mark.parametrize("is_reliable", [True, False])
@pytest.mark.parametrize("release", ["3.4.0", "3.5.0", "3.5.16", "3.6.0", "3.7.0"])
async def test_large_values_are_complete_with_any_reported_version(
    release, is_reliable, monkeypatch, autojump_clock
):
    if is_reliable:
        monkeypatch.delattr(replay, "PagedWatch")  # the slower way is not needed
    else:
        distrust_watches(monkeypatch)
    async with open_terminal(release=release) as terminal, terminal.client() as client:
        for number in range(60):
            await client.put(f"app/{number}", "x" * 40_000)
            await client.put("gone", "y" * 40_000)
        await client.delete("gone")
        await client.put("other", "")
        assert len((await say(terminal, "export", "app/", "--since=1")).splitlines()) == 62
        assert len((await say(terminal, "history", "gone")).splitlines()) == 61


@pytest.mark.parametrize("kind", SERVERS)
async def test_a_user_with_a_prefix_exports_the_changes_of_a_large_range(kind, tmp_path):
    async with open_server(kind, tmp_path) as url, open_client(url) as client:
        for first in range(0, 2500, 100):
            await client.txn([], then=[put(f"app/{first + one}", "") for one in range(100)])
        await client.put("app/brief", "")
        await client.delete("app/brief")
        for _ in range(60):
            await client.put("other", "")
        await enable_users(client, {"alice": ["app/"]})
        out = await say(Terminal(None), "export", "app/", "--since=1", ALICE, f"--endpoints={url}")
        assert len(out.splitlines()) == 2503


@pytest.mark.parametrize("kind", SERVERS)
async def test_a_deletion_at_the_compacted_revision_is_exported_or_refused(kind, tmp_path):
    async def export(since: int):
        return await Terminal(None).run("export", f"--since={since}", f"--endpoints={url}")

    async with open_server(kind, tmp_path) as url, open_client(url) as client:
        await client.put("gone", "")
        await client.txn([], then=[delete("gone"), put("kept", "")])
        await client.put("later", "")
        await client.compact(3, physical=True)
        done = await export(2)
        if kind in ("3.4", "3.5"):
            assert done.status == 1
            assert "compacted up to revision 3" in done.err
        else:
            assert done.status == 0
            assert '"gone"' in done.out
        assert "1 key at revision 4" in (await export(3)).err


@pytest.mark.realtime
async def test_an_early_report_after_a_change_to_an_old_member_ends_nothing(tmp_path, monkeypatch):
    async with open_server("3.5", tmp_path) as url, open_client(url) as client:
        for name in ("app/a", "app/b", "other"):
            await client.put(name, "")
        distrust_watches(monkeypatch, True)
        out = await say(Terminal(None), "export", "app/", "--since=1", f"--endpoints={url}")
        assert len(out.splitlines()) == 4


@pytest.mark.realtime
async def test_a_load_balancer_may_send_the_watch_to_an_older_member(tmp_path, monkeypatch):
    async def fetch_page(session, endpoint, target, **options):
        if (endpoint, target) == (balancer, "/version"):
            return Page(200, b'{"etcdserver":"3.6.0","etcdcluster":"3.5.0"}')
        return await real(session, endpoint, target, **options)

    real = reliable_watches.fetch_page
    monkeypatch.setattr(reliable_watches, "fetch_page", fetch_page)
    async with cluster_of("etcd-3.5.1", tmp_path) as cluster:
        balancer = f"http://localhost:{(await cluster.leader()).client_port}"
        async with open_client(balancer) as client:
            for name in ("app/a", "app/b", "other"):
                await client.put(name, "")
        out = await say(Terminal(None), "export", "app/", "--since=1", f"--endpoints={balancer}")
        assert len(out.splitlines()) == 4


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
