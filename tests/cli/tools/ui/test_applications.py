"""The overview's findings about schedules, queues and quotas."""

import time
from typing import Any

import pytest
import trio

from tests.cli.ctl.terminal import URL
from tests.cli.ctl.users import enable_users
from tests.cli.tools.jobs.samples import make_dead, run_job
from tests.cli.tools.ui.pages import Browser, open_pages
from tests.polling import NotInTime, until
from tests.seams import open_client, open_node
from trioetcd import NodeSettings
from trioetcd.cli.tools.jobs.inventory import Inventory
from trioetcd.cli.tools.ui import applications, overview, schedule_health
from trioetcd.client.recipes.schedule.records import RUNNING, RunRecord, Timestamp, encode
from trioetcd.client.recipes.schedule.state import ScheduleKeys
from trioetcd.server.node.embedded_node import serve_clients
from trioetcd.wire.net.memory_network import MemoryNetwork

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(overview, "WAKE_SECONDS", 0.05)
    monkeypatch.setattr(overview, "IDLE_SECONDS", 0.2)


async def checked(browser: Browser, links: int = 0) -> dict[str, Any]:
    """The first overview after a check that has at least so many links."""
    with trio.move_on_after(60):
        while True:
            payload = await browser.read("overview")
            if "yet" not in str(payload["unchecked"]) and len(links_of(payload)) >= links:
                return payload
            await trio.sleep(0.05)
    raise NotInTime(str(payload))


def links_of(payload: dict[str, Any]) -> list[tuple[str, str]]:
    findings = payload["findings"]
    return [(one["what"], link["name"]) for one in findings for link in one.get("links", ())]


async def test_healthy_applications_have_no_finding():
    async with open_pages() as browser:
        await run_job(browser.client, "recovered", "error")
        await browser.client.schedule_control("recovered").run_now()
        await run_job(browser.client, "recovered")
        await browser.client.queue("mails").put("item")
        await browser.client.maintenance.set_quota("a/", max_keys=2, max_bytes=100)
        await browser.client.put("a/1", "x")
        payload = await checked(browser)
    assert (links_of(payload), payload["unchecked"], payload["health"]) == ([], [], "good")


async def test_trouble_is_found_in_every_namespace():
    async with open_pages() as browser:
        client = browser.client
        await run_job(client, "report", "error")
        await run_job(client.namespace("a/b/"), "abandoned", every=1)
        await make_dead(client.namespace("shop-").queue("x/mails", max_attempts=1), "item")
        await client.maintenance.set_quota("keys/", max_keys=1)
        await client.maintenance.set_quota("bytes/", max_bytes=100)
        await client.put("keys/1", "")
        await client.put("bytes/1", "x" * 90)
        payload = await checked(browser, 5)
    assert links_of(payload) == [
        ("quotas are exhausted", "keys/"),
        ("scheduled jobs are failing", "report"),
        ("scheduled jobs are failing", "abandoned in a/b/"),
        ("queues have dead letters", "x/mails in shop-"),
        ("quotas are nearly exhausted", "bytes/"),
    ]
    assert payload["health"] == "warning"


async def test_a_cut_search_says_so_and_includes_an_opened_namespace(monkeypatch):
    monkeypatch.setattr(applications, "PAGE_KEYS", 2)
    monkeypatch.setattr(applications, "SEARCHED_KEYS", 4)
    async with open_pages() as browser:
        for name in "ABCDE":
            await browser.client.put(name, "")
        await run_job(browser.client, "outer", "error")
        await run_job(browser.client.namespace("z/"), "inner", "error")
        payload = await checked(browser)
        assert [name for _, name in links_of(payload)] == ["outer"]
        assert "may not have been checked in every namespace" in payload["unchecked"][0]
        await browser.read("schedules?namespace=z/")
        assert {name for _, name in links_of(await checked(browser, 2))} == {"outer", "inner in z/"}


async def test_keys_that_only_look_like_jobs_hide_no_trouble():
    async with open_pages() as browser:
        letter = b"/dead/0000000000000001"
        for key in (b"a__" + letter, b"\xff__\xfe" + letter, b"b__directory/schedules/"):
            await browser.client.put(key, b"\xff")
        await run_job(browser.client.namespace("z/"), "real", "error")
        assert ("scheduled jobs are failing", "real in z/") in links_of(await checked(browser))


async def test_a_check_that_fails_says_so(monkeypatch):
    async def fail(inventory: Inventory, name: bytes) -> None:
        raise ValueError("a damaged key")

    monkeypatch.setattr(Inventory, "queue_status", fail)
    async with open_pages() as browser:
        await browser.client.queue("mails").put("item")
        await run_job(browser.client, "report", "error")
        payload = await checked(browser, 1)
    assert payload["unchecked"] == ["Queues could not be checked: a damaged key"]


async def test_a_user_sees_the_trouble_in_their_own_prefixes():
    network = MemoryNetwork()
    settings = NodeSettings(bcrypt_cost=4)
    async with open_node(settings) as node, serve_clients(node, URL, network=network):
        async with open_client(URL, network=network) as client:
            for namespace in ("mine/", "theirs/"):
                await run_job(client.namespace(namespace), "job", "error")
            await enable_users(client, {"ann": ["mine/"]})
        async with open_pages(network=network, flags=["--user=ann:secret"]) as browser:
            payload = await checked(browser)
    assert [name for _, name in links_of(payload)] == ["job in mine/"]
    assert payload["unchecked"] == [
        "Quotas could not be checked: Permission denied: the user “ann” lacks the role root."
    ]


async def absence(browser: Browser) -> dict[str, Any]:
    """The only schedule, once it is tagged as having no worker."""

    async def look() -> dict[str, Any] | None:
        [one] = (await browser.read("schedules"))["schedules"]
        return one if one["has_no_worker"] else None

    return await until(look)


async def test_a_worker_is_missing_since_its_death_and_not_since_its_start(monkeypatch):
    monkeypatch.setattr(schedule_health, "START_SECONDS", 0.1)
    async with open_pages(is_monitored=False) as browser:
        client, keys, started = browser.client, ScheduleKeys(b"job"), time.time() - 1000
        await run_job(client, "job", "error", every=1)
        record = encode(RunRecord(started, RUNNING, started=started))
        lease, _ = await client.grant_lease(600)
        await client.put(keys.first_due, encode(Timestamp(started)))
        await client.put(keys.run(2), record)
        await client.put(keys.running, record, lease_id=lease)
        assert not (await browser.read("schedules"))["schedules"][0]["has_no_worker"]
        died = time.time()
        await client.revoke_lease(lease)
        assert 0 < (await absence(browser))["unattended"] <= time.time() - died + 0.01


async def test_a_requested_run_without_a_worker_is_tagged_until_it_runs(monkeypatch):
    monkeypatch.setattr(schedule_health, "START_SECONDS", 0.1)
    async with open_pages() as browser:
        await run_job(browser.client, "job")
        requested = time.time()
        await browser.change("run-now", namespace="", name="job")
        assert 0 < (await absence(browser))["unattended"] <= time.time() - requested + 0.01
        assert links_of(await checked(browser, 1)) == [("scheduled jobs are failing", "job")]
        await run_job(browser.client, "job")
        assert not (await browser.read("schedules"))["schedules"][0]["has_no_worker"]


async def test_a_page_that_opens_after_a_pause_gets_no_old_overview(autojump_clock, monkeypatch):
    monkeypatch.setattr(overview, "IDLE_SECONDS", 1000)
    async with open_pages() as browser:
        await browser.read("overview")
        await trio.sleep(60)
        await browser.client.maintenance._alarm("ACTIVATE", 1, "NOSPACE")
        assert (await browser.read("overview"))["health"] == "critical"
