"""A claim that reaches the server after its worker has given up on it does not block the item."""

from __future__ import annotations

import pytest
import trio

from trioetcd.client.errors import MaybeApplied
from trioetcd.client.recipes.queue import claim_request
from trioetcd.client.recipes.settle import settle
from trioetcd.errors import LeaseNotFound, NoSpace, PermissionDenied, QuotaExceeded
from trioetcd.wire.errors import Status

REFUSALS = {
    "database": NoSpace,
    "quota": lambda: QuotaExceeded(QuotaExceeded.START + "jobs/"),
    "permission": PermissionDenied,
}


class DelayingClient:
    """Delays the first claim, and refuses all others until `refusal` is None."""

    def __init__(self, client, refusal) -> None:
        self._endpoints = client._endpoints
        self._client = client
        self.refusal = refusal
        self.delayed = None
        self.is_delaying = trio.Event()

    async def txn(self, when=(), then=(), otherwise=()):
        if self.delayed is None:
            self.delayed = when, then, otherwise
            self.is_delaying.set()
            await trio.sleep(1)
            raise MaybeApplied(Status.UNAVAILABLE, "connection reset")
        if then and self.refusal:
            await trio.sleep(0.01)
            raise self.refusal()
        return await self._client.txn(when, then, otherwise)


def delay_claims(monkeypatch, client, refusal=None) -> DelayingClient:
    delaying = DelayingClient(client, refusal and REFUSALS[refusal])
    monkeypatch.setattr(
        claim_request, "settle", lambda _, *request, **limit: settle(delaying, *request, **limit)
    )
    return delaying


@pytest.mark.parametrize("delay", [0, 0.1])
@pytest.mark.parametrize("refusal", REFUSALS)
async def test_the_item_of_a_late_claim_runs_as_its_first_attempt(
    local, autojump_clock, monkeypatch, refusal, delay
):
    queue, attempts = local.queue("jobs", max_attempts=1), []
    delaying = delay_claims(monkeypatch, local, refusal)

    async def work(job):
        attempts.append(job.attempt)

    await queue.put("a", delay=delay)
    queue.run_worker(work)
    await trio.sleep(2.5)
    assert (await local.txn(*delaying.delayed)).succeeded
    delaying.refusal = None
    await trio.sleep(3)
    assert attempts == [1]
    assert await local.count("jobs/") == 0


async def overtake(local, delaying: DelayingClient) -> None:
    """Make the repetition of a claim fail, and then its conditions hold again.

    A ticket that wants the items keeps the worker from claiming them meanwhile.
    """
    await delaying.is_delaying.wait()
    await local.put("__claims/jobs/~ticket-rival", "2", lease=await local.grant_lease(10))
    await local.priority_queue("jobs").put("urgent", priority=0)
    await trio.sleep(3)
    assert await local.priority_queue("jobs").get(wait=0) == b"urgent"
    await trio.sleep(1)
    assert (await local.txn(*delaying.delayed)).succeeded


async def test_a_waiting_worker_hands_back_a_claim_whose_repetition_has_failed(
    local, autojump_clock, monkeypatch
):
    queue, attempts = local.priority_queue("jobs", max_attempts=1), []

    async def work(job):
        attempts.append(job.attempt)

    await queue.put("a", priority=1)
    queue.run_worker(work)
    await overtake(local, delay_claims(monkeypatch, local))
    await trio.sleep(2)
    assert (await queue.status()).running == 0
    await trio.sleep(10)
    assert attempts == [1]


async def test_take_runs_no_job_under_a_lease_whose_claim_may_still_arrive(
    local, autojump_clock, monkeypatch, nursery
):
    queue, delaying = local.priority_queue("jobs"), delay_claims(monkeypatch, local)

    async def put_urgent():
        await delaying.is_delaying.wait()
        await queue.put("urgent", priority=0)

    await queue.put("a", priority=1)
    nursery.start_soon(put_urgent)
    async with queue.take() as job:
        assert job.text == "urgent"
        await local.delete(job.key)
        with pytest.raises(LeaseNotFound):
            await local.txn(*delaying.delayed)


async def test_a_worker_that_claims_the_item_again_keeps_it(local, autojump_clock, monkeypatch):
    """Under a frozen clock, both claims have the same record."""
    monkeypatch.setattr(claim_request, "wall_clock", lambda: 1.0)
    queue, attempts = local.queue("jobs"), []
    delaying = delay_claims(monkeypatch, local, "database")

    async def work(job):
        attempts.append(job.attempt)
        await trio.sleep(5)

    await queue.put("a")
    queue.run_worker(work, concurrency=2)
    await trio.sleep(2.5)
    delaying.refusal = None
    await trio.sleep(3)
    assert not (await local.txn(*delaying.delayed)).succeeded
    await trio.sleep(10)
    assert attempts == [1]
    assert await local.count("jobs/") == 0
