"""A page that stays open while its cluster is restored, made anew or restarted."""

from contextlib import closing

import pytest
import trio

from tests.cli.tools.ui.browser import BrowserProcess, Page, connected
from tests.cli.tools.ui.scene import compact, go, page_server, save_snapshot, start_anew
from tests.interop.processes import FAST_ELECTION, Server, running
from trioetcd import open_client

pytestmark = [pytest.mark.realtime, pytest.mark.timeout(600)]


@pytest.fixture(scope="module")
def browser(tmp_path_factory):
    with closing(BrowserProcess(tmp_path_factory.mktemp("restores"))) as process:
        yield process


@pytest.fixture(params=["trioetcd", "etcd-3.5.1"])
def member(request, tmp_path):
    with running(request.param, tmp_path, FAST_ELECTION) as server:
        yield server


@pytest.fixture
async def page(browser, member: Server):
    async with (
        page_server(f"--endpoints={member.client_url}") as address,
        connected(browser) as tabs,
    ):
        opened = await tabs.open(address)
        await opened.until("document.querySelector('main h1')")
        yield opened
        assert opened.complaints == []
        await opened.go("about:blank")


async def put(member: Server, key: str, *values: str) -> int:
    async with open_client(member.client_url) as client:
        return [(await client.put(key, value)).revision for value in values][-1]


async def value_of(member: Server, key: str) -> str:
    async with open_client(member.client_url) as client:
        return await client.text(key)


async def test_nothing_of_an_old_cluster_is_shown_or_saved(page: Page, member: Server):
    revision = await put(member, "k", "of the old cluster")
    await go(page, "/c/default/keys?key=k")
    await page.click("button", "Edit")
    await page.write("textarea", "edited")
    await trio.to_thread.run_sync(start_anew, member)
    assert await put(member, "k", "of the new cluster") == revision
    await page.click("button", "Save")
    await page.shows("has another value than the page has shown")
    assert await value_of(member, "k") == "of the new cluster"
    await page.click("button", "Cancel")
    await page.until("main.querySelector('pre').innerText == 'of the new cluster'")
    await page.click("button", "Edit")
    await page.write("textarea", "edited")
    await page.click("button", "Save")
    await page.shows("Saved at revision")


async def test_an_undo_that_was_planned_for_an_old_cluster_is_refused(page: Page, member: Server):
    await put(member, "k", "1", "2")
    await go(page, "/c/default/keys?key=k&tab=history")
    await page.click("button", "Show what would change")
    await page.shows("1 to update")
    await trio.to_thread.run_sync(start_anew, member)
    await put(member, "k", "3", "4")
    await page.click(".confirm button", "Undo")
    await page.shows("have other values than the page has shown")
    assert await value_of(member, "k") == "4"


async def test_a_key_that_a_restore_has_changed_gets_a_notice(page: Page, member: Server):
    await put(member, "k", "saved")
    snapshot = await trio.to_thread.run_sync(save_snapshot, member)
    await put(member, "k", "lost")
    await go(page, "/c/default/watch?prefix=k")
    await page.shows("Live; 0 changes")
    await go(page, "/c/default/keys?key=k")
    await page.until("main.querySelector('pre').innerText == 'lost'")
    await trio.to_thread.run_sync(start_anew, member, snapshot)
    await page.shows("This key may have changed")
    await page.click(".news button")
    await page.until("main.querySelector('pre').innerText == 'saved'")
    await page.click("nav a", "Watch")
    await page.shows("lost in a restore")
    await put(member, "k", "later")
    await page.shows("Live; 1 change")


async def test_another_cluster_at_a_higher_revision_gets_a_notice(page: Page, member: Server):
    await put(member, "k", "of the other cluster")
    await put(member, "elsewhere", *"12345")
    snapshot = await trio.to_thread.run_sync(save_snapshot, member)
    await trio.to_thread.run_sync(start_anew, member)
    await put(member, "k", "old")
    await go(page, "/c/default/keys?key=k")
    await page.until("main.querySelector('pre').innerText == 'old'")
    await put(member, "k", "older")
    await page.shows("This key has changed")  # so its watch has begun
    no_jump = ["--bump-revision=0"] * (member.kind == "trioetcd")
    await trio.to_thread.run_sync(
        start_anew, member, snapshot, "--initial-cluster-token=b", *no_jump
    )
    await page.shows("This key may have changed")


async def test_an_edit_of_a_lost_version_leads_to_the_present_value(page: Page, member: Server):
    await put(member, "k", "kept")
    snapshot = await trio.to_thread.run_sync(save_snapshot, member)
    await put(member, "k", "lost", "lost too")
    await go(page, "/c/default/keys?key=k")
    await page.click("button", "Edit")
    await page.write("textarea", "edited")
    await trio.to_thread.run_sync(start_anew, member, snapshot)
    await page.click("button", "Save")
    await page.shows("older than the page has shown")
    await page.shows("See the present value")
    link = await page.run("main.querySelector('.said a').getAttribute('href')")
    await page.click("button", "Cancel")
    await go(page, link)
    await page.until("main.querySelector('pre')?.innerText == 'kept'")


async def test_a_quiet_watch_has_no_gap_after_a_compaction_and_a_restart(page: Page, member):
    await go(page, "/c/default/watch?prefix=quiet/")
    await page.shows("Live; 0 changes")
    await page.run(
        """window.parse = JSON.parse;
        JSON.parse = (text) => ((window.reached = parse(text).revision), parse(text));
        void 0"""
    )
    async with open_client(member.client_url) as client:
        await compact(client)
    await page.until(f"reached == {await put(member, 'elsewhere', '')}")
    await trio.to_thread.run_sync(member.restart)
    await put(member, "quiet/key", "")
    await page.shows("Live; 1 change")
    assert "compacted" not in await page.run("main.innerText")
