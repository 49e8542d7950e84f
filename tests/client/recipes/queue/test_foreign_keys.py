"""No key that another program has put below a queue's prefixes breaks a producer or a worker."""

from __future__ import annotations

import pytest
import trio

from tests.client.recipes.queue.conftest import both_kinds
from trioetcd import op
from trioetcd.client.recipes.queue.ids import digest_of

pytestmark = pytest.mark.slow
DIGITS = b"9" * 5000
ITEMS = [
    *(b"00005/" + name for name in (b"", b"by-hand", b"7", b"-1", b"\xff", b"9" * 16, DIGITS)),
    *(b"00005/0000x%d" % number for number in range(5)),
    *(b"~retry-x%d" % number for number in range(30)),
    *(b"~retry-00000-%b-1-x" % DIGITS, b"~retry-00000-1-%b-y" % DIGITS),
    *(b"", b"99999/a", b"~seq-", b"x", b"x~attempt", b"~retry-00000-1-1-~reserve-1"),
]
IGNORED = [b"~reserve-1", *(b"~ticket-%d" % number for number in range(20))]
RECORD = b'{"number": %b, "started": %b, "due": %b, "is_settled": false}'
VALUES = [
    *(b"", b"[" * 100_000, b"null"),
    *(
        RECORD % (b"-5000", b"0", b"0"),
        RECORD % (b"1", b"NaN", b"0"),
        RECORD % (b"1", b"1e400", b"0"),
    ),
]


async def run_all(queue):
    done = []

    async def work(job):
        await trio.sleep(0.02)
        done.append(job.text)

    await queue.status()
    queue.run_worker(work, concurrency=4)
    await trio.sleep(3)
    return done


@both_kinds
@pytest.mark.parametrize("serial", [False, True])
async def test_foreign_items_are_delivered_or_ignored(local, autojump_clock, kind, serial):
    queue, priority = getattr(local, kind)("jobs", serial=serial), [5] * (kind != "queue")
    for number, name in enumerate([*ITEMS, *IGNORED]):
        await local.put(b"jobs/" + name, "foreign")
        if number < 15:
            await queue.put(number, *priority)
    ours = [kv.text for kv in await local.get_prefix("jobs/") if kv.text != "foreign"]
    assert ours == list(map(str, range(15)))
    assert sorted(await run_all(queue)) == sorted(ours + ["foreign"] * len(ITEMS))


@pytest.mark.parametrize("value", VALUES, ids=range(len(VALUES)))
async def test_foreign_claims_records_ids_and_letters_are_harmless(local, autojump_clock, value):
    queue = local.queue("jobs", serial=True)
    names = b"__claims/jobs/~attempt", b"__claims/jobs/y", b"__jobs/ids/" + digest_of(1)
    await local.put("jobs/", "a")
    await local.txn(then=[op.put(name, value) for name in (*names, b"__jobs/dead/by/hand")])
    assert not await queue.cancel(1)
    assert await queue.put("b", id=1)
    assert await run_all(queue) == ["a", "b"]
    assert await queue.discard(*await queue.dead_letters())
