"""The table of the clients' calls and recipes.  Each row runs in all three clients.

A row gets a client, and the same client in the namespace of its own keys.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

import pytest

from tests.cli.tools.jobs.samples import CENTURY
from tests.interop.crossing import model
from tests.interop.crossing.deployment import HELD, HOLDER, LEASE_SECONDS
from tests.interop.crossing.model import DATA, EARLY, GONE, HOT, LATE, MIDDLE, Changes, keys_at
from tests.interop.crossing.refusals import Needs
from trioetcd import op
from trioetcd.errors import NotAcquired


class Call(NamedTuple):
    run: Callable[..., Awaitable[None]]
    needs: Needs
    changes: Changes


CALLS: list[Call] = []


def row(needs: Needs = Needs.NOTHING, changes: Changes | None = None):
    return lambda run: CALLS.append(Call(run, needs, changes or {}))


def _versions(listing) -> list[model.Version]:
    return [model.Version(kv.key.decode(), kv.mod_revision, kv.text) for kv in listing]


@row()
async def reads(client, own):
    assert _versions(await client.get_prefix(DATA)) == keys_at(DATA)
    assert _versions(await client.range(GONE, f"{HOT}0", serializable=True)) == keys_at(HOT)
    assert await client.count_prefix(DATA) == len(keys_at(DATA))
    assert await client.get(GONE) is None
    paged = [kv async for page in client.pages(DATA, revision=LATE) for kv in page]
    assert _versions(paged) == keys_at(DATA, LATE)


@row(Needs.OLD_REVISIONS)
async def old_read(client, own):
    assert await client.text(HOT, revision=EARLY) == "first"


async def _replay(client, prefix: str, after: int) -> None:
    expected, seen = model.versions(prefix, after), []
    async with client.watch(prefix=prefix, start_revision=after + 1) as batches:
        async for batch in batches:
            for one in batch.events:
                seen.append(
                    (one.key.decode(), one.revision, None if one.is_delete else one.kv.text)
                )
            if seen and seen[-1][1] >= expected[-1].revision:
                break
    assert seen == expected


@row()
async def watch(client, own):
    await _replay(client, DATA, MIDDLE)


@row(Needs.OLD_REVISIONS)
async def old_watch(client, own):
    await _replay(client, GONE, 1)


@dataclass
class _Config:
    a: str = ""


@row()
async def views(client, own):
    async with client.cache(DATA) as cache:
        assert len(cache) == len(keys_at(DATA))
    async with own.settings("", _Config) as settings:
        assert settings.current == _Config("old")
    assert (await client.leader(HELD)).text == "leader"
    async with client.observe(HELD) as leaders:
        assert (await anext(leaders)).text == "leader"


@row(Needs.PUT, {"a": "new", "b": "newer"})
async def writes(client, own):
    async with own.cache("a") as cache:
        await cache.wait_revision((await own.put("a", "new")).revision)
        assert str(cache.text("a")) == "new"
    assert (await own.txn([op.key("a").value == "new"], [op.put("b", "newer")])).succeeded


@row(Needs.PUT, {"copy": "old"})
async def stm(client, own):
    async def copy(stm):
        stm.put("copy", await stm.text("c/1"))

    await own.stm(copy)


@row(Needs.WRITE, dict.fromkeys(["c/1", "c/2", "u/1", "v/1"]))
async def deletions(client, own):
    await own.delete_prefix("c/")
    await own.delete_range("u/1", "u/3")
    await own.delete("v/1")


@row()
async def existing_lease(client, own):
    assert HOLDER in await client.leases()
    assert list((await client.time_to_live(HOLDER, keys=True)).keys) == [
        f"{HELD}/{HOLDER:x}".encode()
    ]


@row(Needs.RENEWAL)
async def renewal(client, own):
    assert await client.keep_alive_once(HOLDER) == LEASE_SECONDS


@row(Needs.PUT)
async def leases(client, own):
    async with own.lease(LEASE_SECONDS) as lease, own.presence("here", "1", ttl=60):
        await own.put("brief", "1", lease=lease)
        assert (await own.text("brief"), await own.text("here")) == ("1", "1")


@row(Needs.PUT)
async def locks(client, own):
    semaphore = partial(own.semaphore, size=1)
    for held, other in (
        (own.lock, own.lock),
        (semaphore, semaphore),
        (own.read_lock, own.write_lock),
        (own.leadership, own.leadership),
    ):
        async with held("lock"):
            with pytest.raises(NotAcquired):
                async with other("lock", wait=0):
                    pass


@row(Needs.PUT)
async def barriers(client, own):
    async with own.barrier("barrier").held():
        assert await own.count_prefix("barrier") == 1
    await own.barrier("barrier").wait()
    async with own.double_barrier("jobs/step", 1).inside():
        assert await own.count_prefix("jobs/step")


@row(Needs.PUT)
async def queues(client, own):
    queue, ranked = own.namespace("jobs/").queue("q"), own.namespace("jobs/").priority_queue("p")
    await queue.put_many(["1", "2"])
    async with queue.take() as job:
        assert job.value == b"1"
    assert await queue.get() == b"2"
    await queue.wait_until_empty()
    await ranked.put("later", priority=2)
    await ranked.put("sooner", priority=1)
    assert await ranked.get() == b"sooner"


@row(Needs.PUT)
async def schedule(client, own):
    jobs = own.namespace("jobs/")
    async with await anext(jobs.schedule("nightly", CENTURY, ttl=60)):
        pass
    assert [bool(one.last_success) for one in await jobs.schedules()] == [True]
