"""No list on the page grows with the store."""

import pytest

from tests.cli.tools.ui.browser import Page
from tests.cli.tools.ui.scene import go, single_member
from trioetcd import op
from trioetcd.cli.tools.ui.keys import PAGE_VERSIONS
from trioetcd.wire.support.fan_out import ask_all

pytestmark = pytest.mark.realtime
ROWS, NESTED, ENTRIES = 500, 100, 2000  # the limits in the page's scripts


@pytest.fixture(scope="module")
def scene(tmp_path_factory):
    with single_member(tmp_path_factory.mktemp("lists")) as opened:
        yield opened


@pytest.fixture
async def client(scene, page):
    await page.until("document.querySelector('main h1')")
    async with scene.client("default") as opened:
        yield opened


async def count(page: Page, selector: str) -> int:
    return await page.run(f"document.querySelectorAll('{selector}').length")


async def test_a_history_begins_with_the_newest_page(page: Page, client):
    async def expect_versions(newest: int, oldest: int) -> None:
        shown = "[...document.querySelectorAll('.versions .excerpt')].map((one) => one.innerText)"
        await page.until(f"{shown}.join() == {list(range(newest, oldest - 1, -1))}.join()")

    newest = 2 * PAGE_VERSIONS
    for number in range(newest + 1):
        await client.put("busy", str(number))
    last = (await client.range("busy", "")).revision
    await go(page, "/c/default/keys?key=busy&tab=history")
    await expect_versions(newest, PAGE_VERSIONS + 1)
    await page.shows(f"Revision {last - 1:,} to {last:,}")
    await page.click(f'input[name=old][value="{last - 2}"]')
    await page.shows(f"Revision {last - 2:,} to {last:,}")
    await page.click("a", "Older versions")
    await expect_versions(PAGE_VERSIONS, 1)
    await page.click("a", "Older versions")
    await expect_versions(0, 0)
    await page.shows("Older versions were compacted, or there are none")
    await page.click("input[name=old]")  # to compare across pages
    await page.shows(f"Revision {last - newest:,} to {last:,}")
    await page.click("a", "Newest versions")
    await expect_versions(newest, PAGE_VERSIONS + 1)
    await page.until(
        f"document.querySelector('[placeholder=\"10m-ago\"]').value == {last - newest}"
    )


async def test_the_next_keys_of_a_long_folder_replace_the_first(page: Page, client):
    for start in range(0, ENTRIES + 300, 100):
        await client.txn(then=[op.put(f"long/{start + one:04}", "") for one in range(100)])
    await go(page, "/c/default/keys?prefix=long/")
    end = "document.querySelector('.tree').lastChild"
    items = "document.querySelectorAll('[role=treeitem]').length"
    shown = 0
    while (
        shown < ENTRIES
    ):  # each read has its own time limit, since all take long on a busy machine
        shown = await page.until(f"{items} > {shown} && ({end}.scrollIntoView(), {items})")
    assert shown == ENTRIES
    await page.click("button", "Show the next keys")
    await page.until(f"document.querySelector('[role=treeitem]').ariaLabel == '{shown}'")
    await page.click("button", "Show the first keys")
    await page.until("document.querySelector('[role=treeitem]').ariaLabel == '0000'")


async def hold_lock(client, name: str) -> None:
    lease_id, _ = await client.grant_lease(600)
    await client.put(f"{name}/{lease_id:x}", "", lease_id=lease_id)


# For each view, what creates an item, the limit, and the selector of its items.
LISTS = {
    "access": (lambda client, name: client.auth.add_role(name), ROWS, "main li > strong"),
    "quotas": (
        lambda client, name: client.maintenance.set_quota(name, max_keys=9),
        ROWS,
        "tbody tr",
    ),
    "queues": (lambda client, name: client.queue(name).put("item"), ROWS, "tbody tr"),
    "leases": (hold_lock, NESTED, ".card.lock"),
}


@pytest.mark.parametrize("view", LISTS)
async def test_a_long_list_says_how_much_it_omits(view, page: Page, client):
    create, limit, selector = LISTS[view]
    await ask_all(range(limit + 3), lambda number: create(client, f"{view}-{number:03}"))
    await go(page, f"/c/default/{view}")
    await page.until("document.querySelector('.omitted').innerText.startsWith('and 3 more')")
    assert await count(page, selector) == limit
