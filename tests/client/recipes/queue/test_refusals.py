"""Queues with a full quota, a full database, or a role that lacks some prefixes."""

from contextlib import asynccontextmanager, suppress
from functools import partial

import pytest
import trio

from tests.client.recipes.queue.conftest import both_kinds, crash, drain, fail, finish, go_key
from tests.polling import until
from trioetcd import LeaseLost, NodeSettings, open_client, open_node
from trioetcd.errors import NoSpace, PermissionDenied, QuotaExceeded
from trioetcd.wire.support.tasks import background_tasks

pytestmark = pytest.mark.slow
all_quotas = pytest.mark.parametrize(
    ("prefix", "unit"), [("app/", "keys"), ("app/", "bytes"), ("app/jobs/", "bytes")]
)
ITEMS = [str(number) for number in range(8)]


async def fill(client, queue, prefix, unit):
    """Put the items, and set a quota that leaves no space at all."""
    for item in ITEMS:
        await queue.put(item, id=item if int(item) % 2 else None)
    found = await client.get_prefix(prefix)
    used = len(found) if unit == "keys" else sum(len(kv.key + kv.value) for kv in found)
    await client.maintenance.set_quota(prefix, **{f"max_{unit}": used})
    with pytest.raises(QuotaExceeded):
        await queue.put("")


@all_quotas
@both_kinds
@pytest.mark.parametrize("ordered", [False, True])
@pytest.mark.parametrize("way", ["take", "run_worker"])
async def test_a_full_queue_drains_although_every_item_fails(
    local, autojump_clock, prefix, unit, kind, ordered, way
):
    make, runs = getattr(local.namespace("app/"), kind), []
    queue = make("jobs", max_attempts=2, retry_delay=0.1, ordered=ordered)
    await fill(local, queue, prefix, unit)

    async def work(job):
        runs.append((job.text, job.attempt))
        await trio.sleep(0.01)
        if job.attempt == 1 or job.text == "0":
            raise KeyError("x" * 100)

    async def take_all():
        while True:
            with suppress(KeyError):
                async with queue.take() as job:
                    await work(job)

    async with background_tasks(*[take_all] * (3 if way == "take" else 0)):
        if way == "run_worker":
            queue.run_worker(work, concurrency=3)
        await trio.sleep(5)
    assert sorted(runs) == [(item, attempt) for item in ITEMS for attempt in (1, 2)]
    assert (await queue.length(), await queue.dead_count()) == (0, 1)


@all_quotas
async def test_producers_cannot_take_the_space_that_workers_need(
    local, autojump_clock, prefix, unit
):
    queue = local.namespace("app/").queue("jobs")
    await fill(local, queue, prefix, unit)

    async def refill():
        with suppress(QuotaExceeded):
            while True:
                await queue.put("more")

    await crash(queue)
    for item in ITEMS[1:]:
        await refill()
        async with queue.take(wait=0) as job:
            assert job.text == item
            await refill()


async def test_a_full_quota_without_a_reserve_names_a_way_out_that_works(local, autojump_clock):
    queue = local.namespace("app/").queue("jobs")
    await local.maintenance.set_quota("app/", max_keys=len(ITEMS))
    for item in ITEMS:
        await local.put(go_key(int(item), "app/jobs"), item)
    with pytest.raises(QuotaExceeded) as caught:
        await finish(queue)
    assert "`get`" in str(caught.value)
    assert [(await queue.get()).decode() for _ in range(2)] + await drain(queue) == ITEMS


async def test_a_full_database_names_the_way_out_and_accepts_what_frees_space():
    settings = NodeSettings(quota_bytes=1 << 20)
    async with open_node(settings) as node, node.client() as client:
        queue, puts = client.queue("jobs"), 0
        await queue.put("running")
        async with queue.take():
            with suppress(NoSpace):
                while await queue.put(bytes(100_000)):
                    puts += 1
        with pytest.raises(NoSpace) as caught:
            await finish(queue)
        assert "trioetcd ctl reclaim" in str(caught.value)
        assert [len(await queue.get(wait=1)) for _ in range(puts)] == [100_000] * puts


@pytest.mark.parametrize("is_crash", [False, True])
async def test_an_attempt_that_ends_in_a_full_database_still_counts(autojump_clock, is_crash):
    async with open_node(NodeSettings(quota_bytes=1 << 20)) as node, node.client() as client:
        await client.queue("jobs").put("a")
        with pytest.raises((NoSpace, LeaseLost)):  # noqa: PT012
            async with client.queue("jobs").take() as job:
                try:
                    while True:
                        await client.put("filler", bytes(100_000))
                finally:
                    if is_crash:
                        job.lease._lose("killed")
        with pytest.raises(NoSpace):
            await finish(client.queue("jobs"))
        await client.compact((await client.delete("filler")).revision, physical=True)
        for alarm in await client.maintenance.alarms():
            await client.maintenance.disarm(alarm)
        async with node.client() as other:
            assert (await finish(other.queue("jobs"))).attempt == 2


ITEMS_ONLY = {"jobs/": "readwrite"}
ROLES = {  # each but the first lacks a permission
    "complete": ITEMS_ONLY | {"__claims/jobs/": "readwrite", "__jobs/": "readwrite"},
    "producer": ITEMS_ONLY,
    "getter": ITEMS_ONLY | {"__claims/jobs/": "read"},
    "worker": ITEMS_ONLY | {"__claims/jobs/": "readwrite"},
}


async def add_users(admin) -> None:
    for name, grants in {**ROLES, "root": {}}.items():
        await admin.auth.add_user(name, "secret")
        await admin.auth.add_role(name)
        await admin.auth.grant_role(name, name)
        for prefix, access in grants.items():
            await admin.auth.grant(name, access=access, prefix="app/" + prefix)
    await admin.auth.enable()


@pytest.fixture
async def client_of(url):
    """Opens a client of the namespace `app/` as the user with one of the `ROLES`, or as root."""
    async with open_client(url) as admin:
        await add_users(admin)

    @asynccontextmanager
    async def opened(user):
        async with open_client(url, user=user, password="secret") as client:
            yield client.namespace("app/")

    return opened


def lacks(prefix: str):
    return pytest.raises(PermissionDenied, match=f"needs to read and write .*'app/{prefix}'")


@both_kinds
async def test_the_three_prefixes_are_enough(client_of, kind, caplog):
    async with client_of("complete") as client:
        queue = getattr(client, kind)("jobs", max_attempts=2, retry_delay=0)
        await client.txn(then=[await queue.prepare_put("dies", id=1, remember=60)])
        for _ in range(2):
            await fail(queue)
        assert await queue.requeue(*await queue.dead_letters())
        await queue.put("b", id=2)
        assert (await queue.get(), await drain(queue)) == (b"dies", ["b"])
    assert "permission" not in caplog.text


async def test_a_narrow_role_fails_with_the_prefix_and_loses_no_item(client_of):
    async with (
        client_of("root") as root,
        client_of("producer") as producer,
        client_of("getter") as getter,
    ):
        with lacks("__claims/jobs/"):
            await getter.queue("jobs").get(wait=60)
        await root.queue("jobs").put("a", id="a")
        await root.put("jobs/other", "")
        before, narrow = (await root.get_prefix("")).items, producer.queue("jobs")
        for call in narrow.get, narrow.length, partial(finish, narrow):
            with lacks("__claims/jobs/"):
                await call()
        with lacks("__claims/jobs/"):
            await narrow.prepare_put("b")
        with lacks("__jobs/"):
            await getter.queue("jobs").get()
        assert (await root.get_prefix("")).items == before


async def test_a_put_needs_the_prefix_of_the_claims():
    """Go's etcd 3.4.23 and 3.5.1 check no permissions in the nested write of the reserve."""
    async with open_node(NodeSettings(bcrypt_cost=4)) as node, node.client() as admin:
        await add_users(admin)
        async with node.client(user="producer", password="secret") as producer:
            queue = producer.namespace("app/").queue("jobs")
            for call in partial(queue.put, "a"), partial(queue.put_many, ["a", "b"]):
                with lacks("__claims/jobs/"):
                    await call()
            assert await queue.length() == 0


async def test_a_worker_begins_no_job_that_its_role_could_not_finish(client_of, caplog):
    runs = []

    async def work(job):
        runs.append((job.text, job.attempt))

    async with client_of("root") as root, client_of("worker") as worker:
        await root.queue("jobs").put("a", id="a")
        with lacks("__jobs/"):
            await finish(worker.queue("jobs"))
        worker.queue("jobs").run_worker(work)
        await until(lambda: "'app/__jobs/'" in caplog.text)
        assert runs == []
        await root.auth.grant("worker", access="readwrite", prefix="app/__jobs/")
        await root.queue("jobs").wait_until_empty(60)
    assert runs == [("a", 1)]


async def test_an_item_whose_dead_letter_is_denied_does_not_run_again(client_of, caplog):
    async with client_of("root") as root, client_of("worker") as worker:
        queue = worker.queue("jobs", max_attempts=1)
        await queue.put("dies")
        await fail(queue)
        assert "'app/__jobs/'" in caplog.text
        with lacks("__jobs/"):
            await finish(queue)
        assert await root.queue("jobs").length() == 1


@pytest.mark.parametrize(("failures", "next_attempt"), [(0, 1), (2, 4)])
async def test_a_shutdown_during_an_alarm_keeps_the_count_of_earlier_attempts(
    autojump_clock, failures, next_attempt
):
    """A full database cannot lower the count, so only a first attempt can be taken back."""

    async def work(job):
        await trio.sleep_forever()

    async with open_node(NodeSettings(quota_bytes=500_000)) as node, node.client() as client:
        queue = client.queue("jobs", retry_delay=0)
        await queue.put("a")
        for _ in range(failures):
            await fail(queue)
        worker = queue.run_worker(work, grace=0)
        await trio.sleep(1)
        with pytest.raises(NoSpace):
            await client.put("filler", bytes(600_000))
        worker._work.shut_down()
        await worker._work.ended.wait()
        for alarm in await client.maintenance.alarms():
            await client.maintenance.disarm(alarm)
        assert (await finish(queue)).attempt == next_attempt
