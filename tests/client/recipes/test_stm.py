"""Software transactional memory, on every server."""

import random
from collections import Counter

import pytest
import trio

from trioetcd.client import STM, Conflict, key, put

ACCOUNTS = [f"account/{number}" for number in range(4)]
TASKS, TRANSFERS = 10, 3


@pytest.mark.slow
@pytest.mark.parametrize("isolation", ["serializable-snapshot", "serializable", "repeatable-reads"])
async def test_money_is_neither_made_nor_lost(client, isolation):
    for account in ACCOUNTS:
        await client.put(account, "100")
    rng = random.Random(4)

    async def transfer(stm: STM) -> None:
        source, target = rng.sample(ACCOUNTS, 2)
        amount = rng.randrange(10)
        stm.put(source, str(int(await stm.text(source)) - amount))
        stm.put(target, str(int(await stm.text(target)) + amount))

    async def teller() -> None:
        for _ in range(TRANSFERS):
            await client.stm(transfer, isolation=isolation, attempts=1000)

    async with trio.open_nursery() as nursery:
        for _ in range(TASKS):
            nursery.start_soon(teller)
    found = await client.get_prefix("account/")
    assert sum(int(kv.text) for kv in found.items) == 400
    assert max(kv.mod_revision for kv in found.items) == 1 + len(ACCOUNTS) + TASKS * TRANSFERS


@pytest.mark.slow
async def test_a_crowd_is_served_in_turn(client):
    """Fifty at one key: nobody gives up, and none is passed by the others again and again."""
    runs = Counter()

    async def work(number: int) -> None:
        async def count(stm: STM) -> None:
            runs[number] += 1
            stm.put("counter", str(int(await stm.text("counter", "0")) + 1))

        for _ in range(3):
            await client.stm(count)

    async with trio.open_nursery() as nursery:
        for number in range(50):
            nursery.start_soon(work, number)
    assert (await client.get("counter")).text == "150"
    assert runs.total() < 5 * 150


async def test_an_attempt_reads_what_it_has_written(client):
    await client.put("a", "1")

    async def work(stm: STM) -> list[object]:
        seen: list[object] = [await stm.get("a"), await stm.get("b"), await stm.text("b", "none")]
        stm.put("a", "2")
        stm.put("b", b"\xff")
        stm.delete("c")
        return [*seen, await stm.text("a"), await stm.get("b"), await stm.get("c")]

    assert await client.stm(work) == [b"1", None, "none", "2", b"\xff", None]
    assert (await client.get("b")).value == b"\xff"


async def test_what_was_read_and_then_changed_is_read_again(client):
    await client.put("a", "1")
    await client.put("b", "1")
    runs = []

    async def work(stm: STM) -> None:
        seen = await stm.text("a")
        if not runs:
            await client.txn(then=[put("a", "2"), put("b", "2")])
        runs.append((seen, await stm.text("b")))
        stm.put("sum", "".join(runs[-1]))

    await client.stm(work)
    assert runs == [("1", "1"), ("2", "2")]  # of one revision each time
    assert (await client.get("sum")).text == "22"


async def test_repeatable_reads_may_be_of_several_revisions(client):
    await client.put("a", "1")
    await client.put("b", "1")
    runs = []

    async def work(stm: STM) -> None:
        seen = await stm.text("a")
        if not runs:
            await client.put("b", "2")
        runs.append((seen, await stm.text("b")))
        stm.put("c", "x")

    await client.stm(work, isolation="repeatable-reads")
    assert runs == [("1", "2")]


async def test_repeatable_reads_without_writes_return_no_values_that_never_coexisted(client):
    await client.txn(then=[put("a", "1"), put("b", "1")])

    async def work(stm: STM) -> tuple[str, str]:
        first = await stm.text("a")
        if first == "1":
            await client.txn(then=[put("a", "2"), put("b", "2")])
        return first, await stm.text("b")

    assert await client.stm(work, isolation="repeatable-reads") == ("2", "2")


@pytest.mark.parametrize(
    ("isolation", "runs_expected"), [("serializable-snapshot", 2), ("serializable", 1)]
)
async def test_a_snapshot_also_guards_what_is_only_written(client, isolation, runs_expected):
    await client.put("a", "1")
    runs = []

    async def work(stm: STM) -> None:
        runs.append(await stm.text("a"))
        if len(runs) == 1:
            await client.put("b", "theirs")
        stm.put("b", "ours")

    await client.stm(work, isolation=isolation)
    assert len(runs) == runs_expected


async def test_an_stm_that_always_conflicts_gives_up(client):
    count = 0

    async def work(stm: STM) -> None:
        nonlocal count
        count += 1
        await stm.get("a")
        await client.put("a", str(count))
        stm.put("b", "never")

    with pytest.raises(Conflict) as given_up:
        await client.stm(work, attempts=3)
    assert (count, given_up.value.attempts) == (3, 3)
    assert await client.get("b") is None


async def test_read_committed_ignores_conflicts(client):
    async def work(stm: STM) -> None:
        await stm.get("a")
        await client.put("a", "changed")
        stm.put("b", "written")

    await client.stm(work, isolation="read-committed")
    assert (await client.txn(when=[key("b").value == "written"])).succeeded


async def test_leases_go_with_what_is_written(client):
    lease_id, _ = await client.grant_lease(60)

    async def work(stm: STM) -> None:
        stm.put("a", "1", lease_id=lease_id)

    await client.stm(work)
    assert (await client.get("a")).lease_id == lease_id


@pytest.mark.parametrize("isolation", ["serializable-snapshot", "serializable", "repeatable-reads"])
async def test_concurrent_reads_agree(client, isolation, monkeypatch):
    """Both keys change after every read of the first attempt."""
    read, turn, changes = client.range, trio.Lock(), [1, 2, 3]

    async def read_and_change(*arguments, **named):
        async with turn:
            found = await read(*arguments, **named)
            if changes:
                await client.txn(then=[put("a", changes[-1]), put("b", changes.pop())])
            return found

    async def read_all(stm: STM) -> set[bytes | None]:
        async def read_one(name: str) -> None:
            values.add(await stm.get(name))

        values = set()
        async with trio.open_nursery() as nursery:
            for name in "aaa" if isolation == "repeatable-reads" else "aab":
                nursery.start_soon(read_one, name)
        return values

    monkeypatch.setattr(client, "range", read_and_change)
    assert await client.stm(read_all, isolation=isolation) == {None}


async def test_a_cancellation_does_not_let_the_compaction_of_an_attempt_escape(client):
    async def function(stm):
        await stm.get("a")
        await client.compact((await client.put("b", "")).revision)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.sleep_forever)
            try:
                await stm.get("b")
            finally:
                scope.cancel()

    with trio.CancelScope() as scope:
        await client.stm(function)
    assert scope.cancelled_caught


async def test_the_function_runs_again_if_its_revision_is_compacted(client):
    async def copy(stm: STM) -> None:
        if not (value := await stm.text("a")):
            await client.compact((await client.put("a", "new")).revision)
        async with trio.open_nursery() as nursery:  # which wraps the error
            nursery.start_soon(stm.get, "b")
        stm.put("b", value)

    await client.stm(copy)
    assert await client.text("b") == "new"


async def test_an_added_operation_runs_only_with_the_commit(client):
    async def note(stm: STM) -> None:
        value = await stm.text("a", "old")
        stm.add(put(f"notes/{value}", ""))
        if value == "old":
            await client.put("a", "new")

    await client.stm(note)
    assert [kv.key for kv in await client.get_prefix("notes/")] == [b"notes/new"]
