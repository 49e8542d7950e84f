"""A page that is started, or started again, at clusters that compact and require a login."""

import json

import pytest

from tests.cli.tools.jobs.samples import make_dead, run_job, waiting_worker
from tests.cli.tools.ui.browser import Page, connected
from tests.cli.tools.ui.scene import Scene, compact, go, page_server, secure_pair

pytestmark = [pytest.mark.realtime, pytest.mark.timeout(600)]


@pytest.fixture(scope="module")
def scene(tmp_path_factory):
    with secure_pair(tmp_path_factory.mktemp("fresh"), serves_page=False) as opened:
        yield opened


@pytest.fixture
async def browser(scene: Scene):
    async with connected(scene.browser) as opened:
        yield opened


async def shows_without_error(page: Page, view: str, text: str) -> None:
    await go(page, f"/c/default/{view}")
    await page.shows(text)
    assert await page.run("main.querySelector('.notice.error')?.innerText") is None


async def test_every_view_shows_what_is_older_than_the_compaction(browser, scene: Scene, place):
    at, client = place
    old = (await client.put("app/key", "the old value")).revision
    queue = client.namespace("acme__prod/").queue("orders", max_attempts=1)
    await make_dead(queue, "the item")
    await run_job(client, "report", "no such table")
    async with client.leadership("chief", "the leader"), waiting_worker(queue, client) as received:
        await compact(client)
        await client.put("app/key", "the new value")
        async with page_server(*scene.flags(at.removeprefix("/c/"))) as address:
            page = await browser.open(address)
            await page.click(".concerned a", "orders in acme__prod/")
            await page.click("button", "Requeue")
            assert await received.receive() == b"the item"
            for view, text in (
                ("keys?key=app/key&tab=history", "−\tthe old value"),
                (f"keys?key=app/key&revision={old}", "the old value"),
                ("space?prefix=app/", "app/key"),
                ("watch?prefix=app/", "Live; 0 changes"),
                ("leases", "the leader"),
                ("schedules", "no such table"),
                ("quotas", "quota"),
                ("access", "Users must log in"),
                ("keys?key=app/key&tab=history", "Show what would change"),
            ):
                await shows_without_error(page, view, text)
            await page.click("button", "Show what would change")
            await page.click(".confirm button", "Undo")
            await page.shows("1 updated")
            assert page.complaints == []
            await page.go("about:blank")
    assert (await client.get("app/key")).text == "the old value"


async def test_a_recording_outlasts_a_restart_of_the_server(browser, scene: Scene, ours):
    async with page_server(*scene.flags("ours")) as address:
        page = await browser.open(address)
        await page.until("document.querySelector('main h1')")
        await shows_without_error(page, "watch?prefix=kept/", "Live; 0 changes")
        await ours.put("kept/before", "")
        await page.shows("kept/before")
    await ours.put("kept/meanwhile", "")
    port = f"--port={await page.run('location.port')}"
    async with page_server(*scene.flags("ours"), port) as address:
        await page.shows("This page is locked")
        await page.run(f"fetch({json.dumps(address)}).then(() => {{}})")  # as another tab would
        await page.shows("Live; 2 changes")
        await page.shows("kept/before")
        assert "locked" not in await page.run("document.body.innerText")
    # At another cluster, the revisions of the recording mean nothing.
    async with page_server(*scene.flags("go"), port) as address:
        await page.shows("This page is locked")
        await page.run(f"fetch({json.dumps(address)}).then(() => {{}})")
        await page.shows("Live; 0 changes")
        await page.go("about:blank")
