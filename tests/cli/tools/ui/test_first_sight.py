"""What the page shows without scrolling, on a desktop and on a phone, and what its editor saves."""

import json
import time

import pytest

from tests.cli.tools.jobs.samples import make_dead, run_job
from tests.cli.tools.ui.browser import OUTSIDE, Page
from tests.cli.tools.ui.scene import go, single_member
from trioetcd.cli.tools.values.value_views import indented

pytestmark = [pytest.mark.realtime, pytest.mark.timeout(600)]

LONG = "w" * 120


@pytest.fixture(scope="module")
def scene(tmp_path_factory):
    with single_member(tmp_path_factory.mktemp("sight")) as opened:
        yield opened


@pytest.fixture
async def client(scene, page):
    await page.until("document.querySelector('main h1')")
    await page.resize(390, 800)
    async with scene.client("default") as opened:
        yield opened


async def test_the_overview_leads_to_trouble_that_fits_a_phone(page: Page, client):
    shop = client.namespace("shop/")
    await make_dead(shop.queue(f"mails{LONG}", max_attempts=1), LONG, error=f"refused {LONG}")
    await run_job(shop, f"report{LONG}", f"no printer {LONG}")
    await client.maintenance.set_quota(f"uploads{LONG}", max_keys=1)
    await client.put(f"uploads{LONG}", "")
    for link, text in (("mails", "refused"), ("report", "no printer"), ("uploads", "1 of 1")):
        await go(page, "/c/default/overview")
        await page.until("document.querySelectorAll('.concerned a').length == 3")
        assert await page.run(OUTSIDE) == []
        await page.click(".concerned a", link)
        await page.until(
            f"!document.querySelector('.overview') && main.innerText.includes('{text}')"
        )
        for width in (800, 360, 390):
            await page.resize(width, 800)
            assert await page.run(OUTSIDE) == [], (link, width)


async def test_a_watched_event_has_its_time_and_fits_a_phone(page: Page, client):
    await go(page, "/c/default/watch?prefix=seen/")
    await page.shows("Live; 0 changes")
    await page.click("button", "Pause")
    before = time.time()
    await client.put(f"seen/{LONG}", LONG)
    await page.shows("Paused; 1 new change")
    after = time.time()
    await page.click("button", "Go on")
    shown = await page.until("Date.parse(document.querySelector('.events time').dateTime)")
    assert before - 0.001 <= shown / 1000 <= after
    assert await page.run(OUTSIDE) == []


async def test_a_name_is_apart_from_its_roles(page: Page, client):
    for name in ("alice", "bob"):
        await client.auth.add_user(name, "secret")
    await client.auth.add_role("admin")
    await client.auth.grant_role("bob", "admin")
    await go(page, "/c/default/access")
    await page.shows("alice no role")
    await page.shows("bob admin")
    assert await page.run(OUTSIDE) == []


VALUES = {
    "numbers": '{"port":80,"id":12345678901234567890123,"x":1.50}',
    "duplicates": '{"a": 1, "a": 2, "port": 80}\n',
    "escapes": r'{"s":"\u00e9é\/\ud83d\r\n","port":80}',
    "lines": '\n{\n\t"port": 80\n}\n\n',
    "text": "\ufeff\n port 80 \0\u2028\x85\n",
}


async def edit(page: Page, key: str) -> str:
    """Open the editor, and return its text."""
    await go(page, f"/c/default/keys?key={key}")
    await page.until(f"document.querySelector('.heading h2').innerText == '{key}'")
    await page.until("document.querySelector('pre')")
    await page.click("button", "Edit")
    return await page.until("document.querySelector('textarea').value")


async def save(page: Page) -> None:
    await page.click("button", "Save")
    await page.until("!document.querySelector('textarea')")


@pytest.mark.parametrize("name", VALUES)
async def test_only_what_the_user_has_edited_is_changed(name: str, page: Page, client):
    stored = VALUES[name]
    await client.put(name, stored)
    shown = await edit(page, name)
    assert shown == stored
    await save(page)
    kv = await client.get(name)
    assert (kv.version, kv.value) == (1, stored.encode())
    await edit(page, name)
    field = "document.querySelector('textarea')"
    await page.run(f"{field}.value = {json.dumps(shown.replace('80', '8080'))}")
    await save(page)
    assert (await client.get(name)).value == stored.replace("80", "8080").encode()


@pytest.mark.parametrize(
    ("stored", "typed"),
    [
        ('{"a": 1, "ports": [80,443]}', '{"a": 2, "b": 3, "ports": [80,443]}'),
        ('{"a":1,"b":[1,2]}', '{"a":${A},"b":[1,2]}'),
    ],
)
async def test_the_editor_saves_exactly_its_text(stored: str, typed: str, page: Page, client):
    key = f"exact{len(stored)}"
    await client.put(key, stored)
    assert await edit(page, key) == stored
    await page.write("textarea", typed)
    await page.click("button", "Save")
    if "$" in typed:
        await page.click("button", "Save anyway")
    await page.until("!document.querySelector('textarea')")
    assert (await client.get(key)).text == typed


async def test_formatting_changes_only_whitespace(page: Page, client):
    stored = r'{"id":12345678901234567890123,"a":1.50,"a":[[],{},{"s":"\u00e9 \"{[,:]}\\"}]}'
    await client.put("formatted", stored)
    await edit(page, "formatted")
    await page.click("button", "Format")
    await save(page)
    assert (await client.get("formatted")).text + "\n" == indented(stored)


async def test_carriage_returns_cannot_be_lost_in_the_editor(page: Page, client):
    await client.put("windows", '{"a":1}\r\n')
    await go(page, "/c/default/keys?key=windows")
    await page.until("document.querySelector('.tools button:disabled').title.includes('carriage')")
