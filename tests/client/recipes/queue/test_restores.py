"""What a client remembers of a queue's keys must not hide the items of a restored store."""

import pytest
import trio

from tests.client.conftest import restored_store
from tests.client.recipes.queue.conftest import drain, go_key
from trioetcd import op
from trioetcd.client.recipes.queue.search import QueueSearch

pytestmark = pytest.mark.slow


def other_keys(count):
    return [op.put(f"jobs/0000-{number}", "") for number in range(count)]


@pytest.mark.parametrize("wait", [0, 5])
@pytest.mark.parametrize(("kind", "others"), [("queue", 0), ("queue", 50), ("priority_queue", 50)])
async def test_an_idle_client_finds_the_items_of_a_restore_without_a_jump(
    autojump_clock, kind, others, wait
):
    key = go_key(1) if kind == "queue" else "jobs/00005/0000000000000000"
    async with restored_store() as (before, restored, client, restore):
        for store in before, restored:
            await store.txn(then=[op.put(key, "a"), *other_keys(others)])
        queue = getattr(client, kind)("jobs")
        assert await drain(queue) == ["a"]
        await restore()
        for number in range(150):
            await restored.put("k", number)
        await trio.sleep(1)
        assert await drain(queue, wait) == ["a"]


async def test_a_client_that_keeps_its_connection_scans_other_keys_once(
    autojump_clock, monkeypatch
):
    extend, scans = QueueSearch._extend, []

    async def counted(search, survey, view):
        scans.append(survey.revision)
        await extend(search, survey, view)

    monkeypatch.setattr(QueueSearch, "_extend", counted)
    async with restored_store() as (store, _, client, _):
        await store.txn(then=other_keys(50))
        for number in range(5):
            await store.put(go_key(number), number)
            assert await drain(client.queue("jobs")) == [str(number)]
            await trio.sleep(600)
    assert scans.count(0) == 1
