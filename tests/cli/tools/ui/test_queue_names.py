"""A dead letter's key may fit several namespaces.  Nothing is requeued on a guess."""

from contextlib import asynccontextmanager

import pytest

from tests.cli.tools.jobs.samples import make_dead, run_job, waiting_worker
from tests.cli.tools.ui.pages import Browser, open_pages
from trioetcd.cli.tools.ui.applications import DEAD, check_applications

pytestmark = pytest.mark.slow
# In each of these, the key of a letter has a second `__`.
QUEUES = [
    ("acme__prod/", "orders"),
    ("acme_", "orders"),
    ("__acme/", "orders"),
    ("", "orders__high"),
    ("a__b/", "c__d"),
]


@asynccontextmanager
async def with_letter(namespace: str, name: str):
    async with open_pages(is_monitored=False) as browser:
        queue = browser.client.namespace(namespace).queue(name, max_attempts=1)
        await make_dead(queue, "item")
        yield browser, queue, (await queue.dead_letters())[0].id


async def linked(browser: Browser, *opened: bytes) -> dict[str, str]:
    """The queue to which the overview's only link leads."""
    session, attendance = browser.cluster.session, browser.cluster.monitor.attendance
    report = await check_applications(session, browser.client, attendance, list(opened))
    assert report.unchecked == []
    [link] = report.links[DEAD]
    return link["parameters"]


@pytest.mark.parametrize(("namespace", "name"), QUEUES)
async def test_the_overview_leads_to_the_queue_that_has_workers(namespace: str, name: str):
    async with (
        with_letter(namespace, name) as (browser, queue, letter),
        waiting_worker(queue, browser.client) as received,
    ):
        place = await linked(browser, b"", b"acme", b"a")
        assert place == {"namespace": namespace, "name": name}
        assert (await browser.change("requeue", **place, id=letter))["status"] == 200
        assert await received.receive() == b"item"


@pytest.mark.parametrize(("namespace", "name"), QUEUES)
async def test_without_workers_the_user_has_to_choose_the_queue(namespace: str, name: str):
    async with with_letter(namespace, name) as (browser, queue, letter):
        place = await linked(browser, b"", b"acme", b"a")
        refused = await browser.change("requeue", **place, id=letter)
        assert (refused["status"], refused["is_unapplied"]) == (409, True)
        shown = await browser.read("dead-letters?namespace={namespace}&name={name}".format(**place))
        own = {"namespace": namespace, "name": name}
        assert own in shown["owners"]
        assert (await browser.change("requeue", **own, id=letter, chosen=True))["status"] == 200
        assert await queue.get() == b"item"


async def test_a_choice_does_not_overrule_the_workers_of_another_queue():
    wrong = {"namespace": "acme", "name": "prod/__orders"}
    async with (
        with_letter("acme__prod/", "orders") as (browser, queue, letter),
        waiting_worker(queue, browser.client),
    ):
        # An item that was put there by mistake is no evidence.
        await browser.client.namespace("acme").queue("prod/__orders").put("misplaced")
        assert await linked(browser) == {"namespace": "acme__prod/", "name": "orders"}
        assert (await browser.change("requeue", **wrong, id=letter, chosen=True))["status"] == 409
        assert await queue.dead_count() == 1


async def test_names_that_are_not_text_lead_to_their_own_queues_and_schedules():
    names = {b"a\xff": "a\udcff", rb"b\xff": r"b\xff"}
    async with open_pages(is_monitored=False) as browser:
        for name in names:
            await make_dead(browser.client.queue(name, max_attempts=1), "item")
            await run_job(browser.client.namespace("s/"), name)
        queues = (await browser.read("queues"))["queues"]
        schedules = (await browser.read("schedules?namespace=s/"))["schedules"]
    assert [(one["name"], one["dead"]) for one in queues] == [(one, 1) for one in names.values()]
    assert [one["name"] for one in schedules] == list(names.values())
