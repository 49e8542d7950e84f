"""A deletion at the compacted revision is shown, or its possible loss is, whoever has compacted."""

from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path

import pytest
import trio

from tests.cli.ctl.terminal import Printed, Terminal, open_terminal
from tests.cli.ctl.users import ROOT, enable_users
from tests.interop.processes import etcd_process, running
from tests.interop.proxy_process import running_proxy
from trioetcd import Client, NodeSettings, open_client, open_node
from trioetcd.cli.ctl import compacted_revision, reliable_watches
from trioetcd.cli.ctl.commands import mirror
from trioetcd.cli.util.main import util
from trioetcd.client import put
from trioetcd.server.api.pages import key_pages
from trioetcd.server.api.pages.endpoints import Pages

ALICE = "--user=alice:secret"
DELETED, ELSEWHERE, LAST = 4, 5, 6  # the revisions of `write`
MAY_BE_MISSING = "may be missing"


async def write(client: Client, compacted: int) -> None:
    await client.put("app/gone", "")
    await client.put("app/kept", "")
    await client.delete("app/gone")
    await client.txn(then=[put(f"other/{number}", "") for number in range(3)])
    await client.put("app/new", "")
    await client.compact(compacted, physical=True)
    await enable_users(client, {"alice": ["app/"]})


async def compacted_by(kind: str, revision: int, data: Path) -> Path:
    """A data directory of trioetcd."""
    if kind == "trioetcd":
        settings = NodeSettings(data_dir=data, bcrypt_cost=4, fsync=False)
        async with open_node(settings) as node, node.client() as client:
            await write(client, revision)
        return data
    async with etcd_process(kind, data, ["--bcrypt-cost=4"]) as etcd:
        async with open_client(etcd.client_url) as client:
            await write(client, revision)
        etcd.stop()
    assert util(["migrate", "--in-place", str(data)]) == 0
    return data


@asynccontextmanager
async def serving(data: Path) -> AsyncIterator[str]:
    settings = NodeSettings(data_dir=data, bcrypt_cost=4, fsync=False)
    async with open_node(settings, listen=["http://127.0.0.1:0"]) as node:
        yield node.client_urls[0]


async def ctl(url: str, line: str, user: str = ROOT) -> Printed:
    return await Terminal(None).run(*line.split(), user, f"--endpoints={url}")


def without_the_endpoint(monkeypatch) -> None:
    """Like a recent etcd, or an earlier release."""
    add = Pages.add
    monkeypatch.setattr(
        Pages, "add", lambda self, path, page: "compacted" in path or add(self, path, page)
    )


@pytest.mark.realtime
@pytest.mark.parametrize("has_endpoint", [True, False])
async def test_a_deletion_that_etcd_has_dropped_is_not_passed_over_after_a_migration(
    has_endpoint, tmp_path, monkeypatch
):
    if not has_endpoint:
        without_the_endpoint(monkeypatch)
    async with serving(await compacted_by("3.5", DELETED, tmp_path / "data")) as url:
        for user in (ROOT, ALICE):
            for flags in ("", f"--rev={DELETED}"):
                done = await ctl(url, f"export app/ --since={DELETED - 1} {flags}", user)
                assert (done.status, MAY_BE_MISSING in done.err) == (1, True)
            assert (await ctl(url, f"export app/ --since={DELETED}", user)).status == 0
            assert (await ctl(url, "export app/", user)).status == 0
            for flags in ("", "--who", "--limit=5", f"--from-rev={DELETED} -w json"):
                done = await ctl(url, f"history app/gone {flags}", user)
                assert done.status == 0
                assert f"at revision {DELETED} {MAY_BE_MISSING}" in done.err
            for line in ("app/kept", "app/new --limit=1", f"app/new --from-rev={DELETED + 1}"):
                assert (await ctl(url, f"history {line}", user)).err == ""


@pytest.mark.slow
@pytest.mark.parametrize("user", [ROOT, ALICE])
async def test_a_deletion_that_was_kept_is_exported_after_a_restart(user, tmp_path):
    async with serving(await compacted_by("trioetcd", DELETED, tmp_path / "data")) as url:
        done = await ctl(url, f"export app/ --since={DELETED - 1}", user)
        assert (done.status, '"app/gone"' in done.out) == (0, True)
        assert (await ctl(url, f"export app/new --since={DELETED - 1}", user)).status == 0
        done = await ctl(url, f"history app/gone --from-rev={DELETED}", user)
        assert done == (0, f"{DELETED:>10}  deleted\n", "")
        assert f"deleted at revision {DELETED}" in (await ctl(url, "history app/gone", user)).err
        assert (await ctl(url, "history app/new", user)).err == ""


@pytest.mark.realtime
@pytest.mark.parametrize("kind", ["trioetcd", "3.5"])
@pytest.mark.parametrize("proxy", [None, [], ["--namespace=app/"]], ids=str)
async def test_a_change_of_other_keys_at_the_compacted_revision_is_no_loss(kind, proxy, tmp_path):
    await compacted_by(kind, ELSEWHERE, tmp_path / "data")
    with ExitStack() as stack:
        url = stack.enter_context(running("trioetcd", tmp_path)).client_url
        if proxy is not None:
            started = running_proxy(tmp_path / "proxy", f"--endpoints={url}", *proxy)
            url = stack.enter_context(started).client_url
        prefix, users = ("", [ROOT]) if proxy else ("app/", [ROOT, ALICE])
        for user in users:
            done = await ctl(url, f"export {prefix} --since={ELSEWHERE - 1}", user)
            assert done.err.startswith(f"1 key at revision {LAST};")
            assert (await ctl(url, f"history {prefix}new", user)).err == ""


@pytest.mark.slow
async def test_without_the_endpoint_only_a_reader_of_all_keys_can_tell(tmp_path, monkeypatch):
    without_the_endpoint(monkeypatch)
    async with serving(await compacted_by("trioetcd", ELSEWHERE, tmp_path / "data")) as url:
        line = f"export app/ --since={ELSEWHERE - 1}"
        assert (await ctl(url, line)).status == 0
        done = await ctl(url, line, ALICE)
        assert (done.status, MAY_BE_MISSING in done.err) == (1, True)


@pytest.mark.realtime
async def test_another_members_copy_of_the_deletion_is_no_proof(tmp_path, monkeypatch):
    async def ask_the_other_member(session, *asked):
        return await real(session, *asked[:-1], kept)

    real = compacted_revision._ask_member
    async with (
        serving(await compacted_by("3.5", DELETED, tmp_path / "lost")) as lost,
        serving(await compacted_by("trioetcd", DELETED, tmp_path / "kept")) as kept,
    ):
        monkeypatch.setattr(compacted_revision, "_ask_member", ask_the_other_member)
        assert (await ctl(lost, f"export app/ --since={DELETED - 1}")).status == 1


async def test_the_first_revision_has_nothing_to_lose(autojump_clock):
    async with open_terminal() as terminal, terminal.client() as client:
        await client.compact(1, physical=True)
        await client.put("k", "")
        assert (await terminal.run("export", "--since=1")).status == 0
        for flags in ([], ["--from-rev=1"]):
            assert (await terminal.run("history", "k", *flags)).err == ""


async def test_all_changes_of_a_large_revision_are_examined(monkeypatch, autojump_clock):
    monkeypatch.setattr(key_pages, "SLICE_CHANGES", 2)
    async with open_terminal() as terminal, terminal.client() as client:
        await client.txn(then=[put(name, "") for name in "abcde"])
        await client.compact((await client.delete_prefix("")).revision, physical=True)
        assert "deleted at revision 3" in (await terminal.run("history", "e")).err
        assert "revision 3" not in (await terminal.run("history", "f")).err


def restored(data: Path, bump: int, new: Path) -> Path:
    flags = ["--skip-hash-check", f"--data-dir={new}", f"--bump-revision={bump}"]
    assert util(["snapshot", "restore", str(data / "member/snap/db"), *flags]) == 0
    return new


@pytest.mark.slow
async def test_exports_continue_from_the_revision_of_a_restore(tmp_path):
    data = await compacted_by("trioetcd", DELETED, tmp_path / "data")
    async with serving(restored(data, 100, tmp_path / "new")) as url:
        assert f"next: --since {LAST + 100}" in (await ctl(url, "export app/", ALICE)).err
        await ctl(url, "del app/new")
        for since in (LAST + 100, LAST + 99):
            done = await ctl(url, f"export app/ --since={since}", ALICE)
            assert (done.status, '"app/new"' in done.out) == (0, True)
        # A client that saw this revision before the restore has changes that were rolled back.
        assert (await ctl(url, f"export app/ --since={LAST + 98}")).status == 1


@pytest.mark.slow
@pytest.mark.parametrize("user", [ROOT, ALICE])
async def test_the_revision_of_a_restore_has_lost_nothing(user, tmp_path):
    data = restored(await compacted_by("trioetcd", DELETED, tmp_path / "data"), 100, tmp_path / "a")
    async with serving(data) as url:
        await ctl(url, "put app/later 1")
        assert (await ctl(url, "history app/later", user)).err == ""
    async with serving(restored(data, 0, tmp_path / "b")) as url:
        assert (await ctl(url, "history app/later", user)).err == ""
        assert MAY_BE_MISSING not in (await ctl(url, "history app/never", user)).err


@pytest.mark.realtime
async def test_an_earlier_restore_does_not_excuse_a_dropped_deletion(tmp_path):
    data = restored(await compacted_by("trioetcd", DELETED, tmp_path / "data"), 100, tmp_path / "a")
    async with serving(data) as url:
        await ctl(url, "auth disable")
    assert (
        util(["migrate", "--in-place", str(data), "--back", "--target-version=3.5", "--force"]) == 0
    )
    async with etcd_process("3.5", data, []) as etcd:
        async with open_client(etcd.client_url) as client:
            deleted = (await client.delete("app/new")).revision
            await client.put("app/later", "")
            await client.compact(deleted, physical=True)
        etcd.stop()
    assert util(["migrate", "--in-place", str(data)]) == 0
    async with serving(data) as url:
        done = await Terminal(None).run("export", f"--since={deleted - 1}", f"--endpoints={url}")
        assert (done.status, MAY_BE_MISSING in done.err) == (1, True)


@pytest.mark.realtime
@pytest.mark.parametrize(("kind", "warns"), [("3.5", True), ("trioetcd", False)])
async def test_a_mirror_warns_of_a_deletion_that_it_cannot_see(kind, warns, tmp_path, monkeypatch):
    async def run(_):
        await checked.wait()

    async def check(*arguments):
        await real(*arguments)
        checked.set()

    checked, real = trio.Event(), mirror._warn_of_lost_deletion
    monkeypatch.setattr(mirror, "_warn_of_lost_deletion", check)
    monkeypatch.setattr(mirror.Mirror, "run", run)
    async with serving(await compacted_by(kind, DELETED, tmp_path / "data")) as url:
        done = await ctl(url, f"make-mirror --prefix=app/ --rev={DELETED} {url}")
    assert ("may not be mirrored" in done.err) == warns


def test_etcd_keeps_the_deletions_only_since_its_second_fix():
    releases = "3.4.34", "3.4.35", "3.4.36", "3.5.0", "3.5.16", "3.5.17", "3.5.18", "3.6.0"
    assert list(filter(reliable_watches._is_recent, releases)) == ["3.4.36", "3.5.18", "3.6.0"]
