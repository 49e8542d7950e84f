"""Collects a consumer's acknowledgements and hand-backs, which travel with its next request."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import trio

from trioetcd.client.base import BaseClient
from trioetcd.client.recipes.queue.claims import Acknowledgement, Claim, HandBack, Job
from trioetcd.client.recipes.queue.keys import QueueKeys
from trioetcd.client.recipes.queue.refusals import (
    asks_too_much,
    keep_reserve,
    settle_first_accepted,
)
from trioetcd.client.recipes.settle import settle
from trioetcd.client.txn import Operation, Txn
from trioetcd.wire.errors import EtcdError, NoAnswer

OUTCOME_BATCH = 100  # in one transaction, of the 128 operations that etcd allows
Outcome = Acknowledgement | HandBack


class Outcomes:
    """The outcomes that no server has confirmed yet.  They survive errors and cancellation."""

    def __init__(self, client: BaseClient, keys: QueueKeys) -> None:
        self.restores_reserve = False  # from the space that the outcomes free
        self.lost_jobs: list[Job] = []  # finished, but without a claim; the caller empties the list
        self._client = client
        self._keys = keys
        self._pending: list[Outcome] = []
        self._in_doubt: set[Outcome] = set()  # sent, perhaps successfully

    def __len__(self) -> int:
        return len(self._pending)

    def acknowledge(self, job: Job) -> None:
        self._pending.append(Acknowledgement(self._keys, job))

    def hand_back(self, claim: Claim, *, keeps_claim: bool = False) -> None:
        self._pending.append(HandBack(claim, keeps_claim))

    @contextmanager
    def handing_back_if_unknown(self, claims: Sequence[Claim]) -> Iterator[None]:
        """Guard the write of claims, whose items must not lose an attempt without having run."""
        try:
            yield
        except (trio.Cancelled, NoAnswer):
            for claim in claims:
                self.hand_back(claim)
            raise

    def lend(self, limit: int) -> list[Acknowledgement]:
        """Return acknowledgements for the caller to send.  They stay pending until `confirm`."""
        batch = [one for one in self._pending[:limit] if isinstance(one, Acknowledgement)]
        self._in_doubt.update(batch)
        return batch

    def confirm(self, batch: Sequence[Outcome]) -> None:
        self._in_doubt.difference_update(batch)
        self._pending = [outcome for outcome in self._pending if outcome not in batch]

    async def send(self, operations: Sequence[Operation], deadline: float) -> Txn:
        """Send the outcomes, and then these repeatable operations, in few transactions.

        Returns the result of the transaction with the operations.
        """
        try:
            while len(self._pending) > OUTCOME_BATCH:
                await self._send_batch([], deadline)
            return await self._send_batch(operations, deadline)
        except EtcdError as error:
            if not self._pending or not asks_too_much(error):
                raise
        while self._pending:
            await self._send_alone(self._pending[0], deadline)
        return (await settle(self._client, [], operations, deadline=deadline)).txn

    async def _send_batch(self, operations: Sequence[Operation], deadline: float) -> Txn:
        batch = self._pending[:OUTCOME_BATCH]
        then = [outcome.operation() for outcome in batch]
        if batch and self.restores_reserve:
            then.append(keep_reserve(self._keys))
        return await self._send(batch, [[*then, *operations]], deadline)

    async def _send_alone(self, outcome: Outcome, deadline: float) -> None:
        full, minimal = outcome.operation(), outcome.operation(is_minimal=True)
        await self._send([outcome], [[full, keep_reserve(self._keys)], [full], [minimal]], deadline)

    async def _send(
        self, batch: list[Outcome], choices: list[list[Operation]], deadline: float
    ) -> Txn:
        """Each choice begins with one operation for each outcome of the batch."""
        was_sent = not self._in_doubt.isdisjoint(batch)
        self._in_doubt.update(batch)
        done, was_in_doubt = await settle_first_accepted(self._client, [], choices, deadline)
        is_repeat = was_sent or was_in_doubt
        for outcome, result in zip(batch, done.txns, strict=False):
            if isinstance(outcome, Acknowledgement) and not outcome.succeeded(result, is_repeat):
                self.lost_jobs.append(outcome.job)
        self.confirm(batch)
        return done
