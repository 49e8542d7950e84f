"""A claim that reaches the server after its worker has given up on it does not block the item."""

import pytest
import trio

from trioetcd.client.errors import MaybeApplied
from trioetcd.client.txn import decision_of
from trioetcd.errors import NoSpace, PermissionDenied, QuotaExceeded
from trioetcd.wire.errors import Status

REFUSALS = {
    "database": NoSpace,
    "quota": lambda: QuotaExceeded(QuotaExceeded.START + "jobs/"),
    "permission": PermissionDenied,
}


class DelayedClaim:
    """Delays a client's first claim, and then refuses its puts until `refusal` is None."""

    def __init__(self, monkeypatch, client, refusal=None) -> None:
        self.refusal = refusal and REFUSALS[refusal]
        self.is_delaying = trio.Event()
        self._send = client.txn
        monkeypatch.setattr(client, "txn", self._txn)

    async def _txn(self, when=(), then=(), otherwise=()):
        if when and not self.is_delaying.is_set():
            self._delayed = when, then, otherwise
            self.is_delaying.set()
            await trio.sleep(1)
            raise MaybeApplied(Status.UNAVAILABLE, "connection reset")
        has_put = "request_put" in str(decision_of(when, then, otherwise).request({}))
        if has_put and self.refusal and self.is_delaying.is_set():
            await trio.sleep(0.01)
            raise self.refusal()
        return await self._send(when, then, otherwise)

    async def arrive(self) -> bool:
        return (await self._send(*self._delayed)).succeeded


@pytest.mark.quick(2)
@pytest.mark.parametrize("delay", [0, 0.1])
@pytest.mark.parametrize("refusal", REFUSALS)
async def test_the_item_of_a_late_claim_runs_as_its_first_attempt(
    local, autojump_clock, monkeypatch, refusal, delay
):
    queue, attempts = local.queue("jobs", max_attempts=1), []

    async def work(job):
        attempts.append(job.attempt)

    await queue.put("a", delay=delay)
    claim = DelayedClaim(monkeypatch, local, refusal)
    queue.run_worker(work)
    await trio.sleep(2.5)
    assert await claim.arrive()
    claim.refusal = None
    await trio.sleep(3)
    assert attempts == [1]
    assert await local.count_prefix("jobs/") == 0


async def test_a_claim_stays_void_after_the_urgent_item_that_has_overtaken_it_is_gone(
    local, autojump_clock, monkeypatch, nursery
):
    queue = local.priority_queue("jobs")

    async def put_urgent():
        await claim.is_delaying.wait()
        await queue.put("urgent", priority=0)

    await queue.put("a", priority=1)
    claim = DelayedClaim(monkeypatch, local)
    nursery.start_soon(put_urgent)
    async with queue.take() as job:
        assert job.text == "urgent"
        await local.delete(job.key)
        assert not await claim.arrive()


async def test_a_worker_that_claims_the_item_again_keeps_it(local, autojump_clock, monkeypatch):
    queue, attempts = local.queue("jobs"), []

    async def work(job):
        attempts.append(job.attempt)
        await trio.sleep(5)

    await queue.put("a")
    claim = DelayedClaim(monkeypatch, local, "database")
    queue.run_worker(work, concurrency=2)
    await trio.sleep(2.5)
    claim.refusal = None
    await trio.sleep(3)
    assert not await claim.arrive()
    await trio.sleep(10)
    assert attempts == [1]
    assert await local.count_prefix("jobs/") == 0


async def test_a_take_that_is_refused_hands_back_its_unanswered_claim(
    local, autojump_clock, monkeypatch, nursery
):
    async def arrive():
        await claim.is_delaying.wait()
        assert await claim.arrive()

    queue = local.queue("jobs", max_attempts=1)
    await queue.put("a")
    claim = DelayedClaim(monkeypatch, local, "database")
    nursery.start_soon(arrive)
    with pytest.raises(NoSpace):
        async with queue.take():
            pass
    claim.refusal = None
    async with queue.take(wait=0) as job:
        assert job.attempt == 1
