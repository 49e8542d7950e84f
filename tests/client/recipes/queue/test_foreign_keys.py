"""A queue takes only its own items, and other keys below its prefixes neither break nor slow it."""

import pytest
import trio

from tests.client.recipes.queue.conftest import both_kinds, crash, drain, fail, finish, go_key
from trioetcd import NodeSettings, op, open_node
from trioetcd.actors.mvcc.index import KeyIndex
from trioetcd.client import NotAcquired
from trioetcd.client.recipes.queue import census
from trioetcd.client.recipes.queue.ids import digest_of
from trioetcd.client.recipes.queue.protocol.keys import Attempt, attempt_key, claim_key

DIGITS, STAMP = b"9" * 5000, b"1700000000000000-0a1b2c3d"
ITEMS = [
    *(b"1700000000123456789", b"00005/0000000000000000", b"65535/" + b"1" * 16),
    b"~retry-00000-00000000000000-1-0f86d081884c7d65",
    *(b"~seq-0000000000000007-" + end for end in (b"0a1b2c3d", STAMP, STAMP + b"-" + b"f" * 32)),
    b"00005/0000000000000007-%b/7" % STAMP,
    *(
        b"~retry-00000-00000000000000-1-" + name
        for name in (b"", b"plain", b"a/b", b"~reserve-1", b"~seq-0000000000000008-0a1b2c3d")
    ),
    b"~retry-00000-00000000000000-1-urgent/1700000000123456789",
]
OLD_FORMS = [b"9f86d081884c7d65", b"0000000000000017", b"1700000000123456", b"f" * 16]
OLD_WARNING = "releases up to 0.4"
OTHERS = [
    *OLD_FORMS,
    *(b"", b"17", b"-1", b"x", b"x~attempt", b"last", b"\xff", b"~seq-", b"~seq-1", b"~reserve-1"),
    *(b"9f86d081884c7d6", b"9F86D081884C7D65", b"9f86d081884c7d65\n", b"170000000012345678"),
    *(b"00005/" + name for name in (b"", b"by-hand", b"7", b"\xff", DIGITS)),
    *(b"65536/0000000000000000", b"~retry-00000-%b-1-x" % DIGITS, b"~retry-0"),
    *(b"~retry-x%d" % number for number in range(30)),
    *(b"~ticket-%d" % number for number in range(20)),
    *(b"urgent/" + name for name in ITEMS),
]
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
        done.append(job.value)

    await queue.status()
    queue.run_worker(work, concurrency=4)
    await queue.wait_until_empty(60)
    return done


async def get_all(queue):
    done = [await queue.get(wait=0) for _ in range(await queue.length())]
    with pytest.raises(NotAcquired):
        await queue.get(wait=0)
    return done


async def put_keys(client, keys):
    for start in range(0, len(keys), 100):
        await client.txn(then=[op.put(key, key) for key in keys[start : start + 100]])


@pytest.fixture
def examined(monkeypatch):
    """The keys that the server has looked at."""
    records, keys = KeyIndex.records, []
    monkeypatch.setattr(
        KeyIndex, "records", lambda index, some: keys.extend(some) or records(index, some)
    )
    return keys


@pytest.mark.slow
@both_kinds
@pytest.mark.parametrize("serial", [False, True])
@pytest.mark.parametrize("consume", [run_all, get_all])
async def test_exactly_the_items_are_counted_and_taken(
    local, autojump_clock, monkeypatch, caplog, kind, serial, consume
):
    monkeypatch.setattr(census, "COUNTED_KEYS", 7)
    queue, items = getattr(local, kind)("jobs", serial=serial), [b"jobs/" + one for one in ITEMS]
    await put_keys(local, [b"jobs/" + name for name in OTHERS])
    for name in b"0123456789abcdef", b"1700000000000000001", b"~seq-%016x-0a1b2c3d" % 1:
        await local.put(b"jobs/" + name, "leased", ttl=3600)
    others = (await local.get_prefix("jobs/")).items
    await queue.wait_until_empty(0)
    await put_keys(local, items)
    await queue.put("new", *[5] * (kind != "queue"))
    status = await queue.status()
    assert (status.waiting, status.other_keys) == (len(items) + 1, len(others))
    assert await queue.length() == len(items) + 1
    assert sorted(await consume(queue)) == sorted([*items, b"new"])
    assert (await local.get_prefix("jobs/")).items == others
    assert caplog.text.count("not its items") == (consume is run_all)
    assert caplog.text.count(OLD_WARNING) == 1


@both_kinds
@pytest.mark.parametrize("name", OLD_FORMS)
@pytest.mark.parametrize("consume", [run_all, get_all, drain])
async def test_a_record_with_the_form_of_0_4_stays_and_is_named_once(
    local, autojump_clock, caplog, kind, name, consume
):
    queue = getattr(local, kind)("orders")
    await local.put(b"orders/" + name, "a record")
    await queue.put_many(["a", "b"])
    assert len(await consume(queue)) == 2
    assert (await local.text(b"orders/" + name), await queue.length()) == ("a record", 0)
    [record] = caplog.records
    assert f"'orders/{name.decode()}'" in record.message
    assert OLD_WARNING in record.message


@both_kinds
@pytest.mark.parametrize("is_later", [False, True])
async def test_the_form_of_0_4_is_noticed_behind_other_keys_and_during_a_wait(
    local, autojump_clock, caplog, nursery, kind, is_later
):
    await put_keys(local, [b"jobs/%d" % number for number in range(1, 50)])
    nursery.start_soon(getattr(local, kind)("jobs").get)
    if is_later:
        await trio.sleep(5)
        assert not caplog.text
    await local.put("jobs/9f86d081884c7d65", "")
    await trio.sleep(5)
    assert caplog.text.count("'jobs/9f86d081884c7d65'") == 1
    nursery.cancel_scope.cancel()


@both_kinds
@pytest.mark.parametrize("inner", ["jobs/urgent", "jobs/a/b", "jobs/~x", "jobs/dead"])
async def test_the_items_of_a_nested_queue_cause_no_warning(
    local, autojump_clock, caplog, kind, inner
):
    for make in local.queue, local.priority_queue:
        await make(inner).put("waiting", id=make.__name__)
        await make(inner).put("delayed", delay=600)
    await local.put(go_key(1, inner), "of Go")
    queue = getattr(local, kind)("jobs")
    await queue.put("a")
    assert (await run_all(queue), caplog.text) == ([b"a"], "")


async def test_a_nested_queue_keeps_its_begun_item_of_0_4(local, autojump_clock):
    key = b"jobs/urgent/9f86d081884c7d65"
    await local.put(key, "old")
    await local.put(attempt_key(key), Attempt(1, 0).encode())
    assert await drain(local.queue("jobs"), 5) == []
    assert await drain(local.queue("jobs/urgent"), 5) == ["old"]


@both_kinds
async def test_a_worker_without_neighbours_logs_nothing(local, autojump_clock, caplog, kind):
    await put_keys(local, [b"jobs/" + name for name in ITEMS])
    assert len(await run_all(getattr(local, kind)("jobs"))) == len(ITEMS)
    assert not caplog.text


@pytest.mark.parametrize("release", ["3.5.1", "3.7.0"])  # 3.7 omits leases from a list of keys
async def test_a_lock_of_the_same_name_is_no_item(autojump_clock, caplog, release):
    async with open_node(NodeSettings(release=release)) as node, node.client() as client:
        queue = client.queue("jobs")
        await client.put("jobs/694d8b2a694d8b2a", "", ttl=3600)
        await client.put(go_key(1), "a")
        assert (await queue.length(), (await queue.status()).other_keys) == (1, 1)
        assert await run_all(queue) == [b"a"]
        assert await client.count_prefix("jobs/") == 1
    assert OLD_WARNING not in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize("inner", ["mails/urgent", "mails/a/b", "mails/dead"])
@both_kinds
async def test_nested_queues_do_not_meet(local, autojump_clock, kind, inner):
    outer = local.queue("mails", serial=True, max_attempts=1)
    nested = getattr(local, kind)(inner, retry_delay=0)
    for value in "abcd":
        await nested.put(value, id=value, remember=600)
    await fail(getattr(local, kind)(inner, max_attempts=1))
    async with nested.take():
        await crash(nested)
        await outer.put("xy")
        status = await outer.status()
        assert (status.waiting, status.running, status.dead, status.other_keys) == (1, 0, 0, 3)
        assert (await drain(outer), await outer.dead_letters(limit=1)) == (["xy"], [])
    assert sorted(await drain(nested, wait=1)) == ["c", "d"]
    assert await nested.dead_count() == 1


@pytest.mark.slow
@both_kinds
@pytest.mark.parametrize("name", [b"17", b"a/b", b"\xff", OLD_FORMS[0]])
@pytest.mark.parametrize("ordered", [False, True])
async def test_a_key_that_an_old_worker_has_claimed_stays_an_item(
    local, autojump_clock, kind, name, ordered
):
    queue, key = getattr(local, kind)("jobs", ordered=ordered, retry_delay=0), b"jobs/" + name
    await put_keys(local, [b"jobs/%b%d" % (first, n) for n in range(20) for first in (b"0", b"~z")])
    await local.put(key, "plain")
    claim, record = op.put(claim_key(key), "", ttl=5), Attempt(1, 0).encode()
    await local.txn(then=[claim, op.put(attempt_key(key), record)])
    assert (await queue.length(), (await queue.status()).running) == (1, 1)
    jobs = [await end(queue) for end in (fail, crash, fail, finish)]
    assert [(job.key, job.attempt) for job in jobs] == [(key, number) for number in range(2, 6)]
    assert await queue.length() == 0


async def test_an_old_record_makes_neither_a_lock_nor_a_later_key_an_item(local, autojump_clock):
    await local.put("jobs/lock", "", ttl=60)
    for key in b"jobs/lock", b"jobs/17":
        await local.put(attempt_key(key), Attempt(1, 0).encode())
    await local.put("jobs/17", "")
    assert (await local.queue("jobs").length(), await drain(local.queue("jobs"), 5)) == (0, [])
    assert await local.count_prefix("") == await local.count_prefix("jobs/") == 2


@pytest.mark.slow
@both_kinds
async def test_other_keys_cost_a_worker_one_scan(local, autojump_clock, examined, kind):
    queue, done = getattr(local, kind)("jobs"), []
    await put_keys(local, [b"jobs/%d" % number for number in range(1, 1001)])

    async def work(job):
        done.append(int(job.text))

    queue.run_worker(work)
    await trio.sleep(1)
    examined.clear()
    for number in range(20):
        await local.put(f"jobs/{5000 + number}", "")
        await (local.put(go_key(number), number) if number % 4 == 3 else queue.put(number))
        await trio.sleep(1)
    assert sorted(done) == list(range(20))
    assert b"jobs/500" not in examined


@pytest.mark.slow
@pytest.mark.parametrize("wait", [0, 5])
async def test_items_among_other_keys_keep_their_order(local, autojump_clock, wait):
    queue, urgent = local.queue("jobs"), local.priority_queue("jobs")
    await put_keys(local, [b"jobs/%d" % number for number in range(1, 600)])
    for _ in range(2):
        for number in range(6):
            await (queue.put(number) if number % 2 else local.put(go_key(9 - number), number))
        assert [int(await queue.get(wait=wait)) for _ in range(6)] == list(range(6))
        for priority in 60_000, 20_000, 3, 40_000:
            await urgent.put(priority, priority)
        assert [int(await urgent.get(wait=wait)) for _ in range(4)] == [3, 20_000, 40_000, 60_000]


@pytest.mark.slow
@both_kinds
async def test_busy_neighbours_starve_no_item(local, autojump_clock, monkeypatch, kind):
    queue, send = getattr(local, kind)("jobs", serial=True), local.txn
    await queue.put("a", *[50_000] * (kind != "queue"))

    async def after_other_writes(*branches):
        nested = claim_key(b"jobs/bulk/1700000000123456789")
        await send(then=[op.put("jobs/17", ""), op.put(nested, "", ttl=60)])
        await trio.sleep(0.1)
        return await send(*branches)

    monkeypatch.setattr(local, "txn", after_other_writes)
    with trio.fail_after(5):
        assert await queue.get() == b"a"


@pytest.mark.slow
@both_kinds
async def test_a_count_reads_neither_a_backlog_nor_a_nested_queue(
    local, autojump_clock, monkeypatch, examined, kind
):
    monkeypatch.setattr(census, "COUNTED_KEYS", 10)
    queue = getattr(local, kind)("jobs")
    for delay in 0, 1, 100:
        await queue.put_many(range(200), delay=delay)
    await local.queue("jobs/urgent").put_many(range(200))
    await trio.sleep(2)
    examined.clear()
    assert await queue.length() == 600
    assert len(examined) < 100
    status = await queue.status()
    assert (status.waiting, status.delayed, status.other_keys) == (400, 200, 200)


@pytest.mark.parametrize("value", VALUES, ids=range(len(VALUES)))
async def test_foreign_claims_records_ids_and_letters_are_harmless(local, autojump_clock, value):
    queue = local.queue("jobs", serial=True)
    names = b"__claims/jobs/~attempt", b"__claims/jobs/y", b"__jobs/ids/" + digest_of(1)
    await local.put("jobs/", "a")
    await local.txn(then=[op.put(name, value) for name in (*names, b"__jobs/dead/by/hand")])
    assert not await queue.cancel(1)
    assert await queue.put("b", id=1)
    assert await run_all(queue) == [b"a", b"b"]
    assert await queue.discard(*await queue.dead_letters())
