"""Shorthands that create a lease queue and change its leases."""

from trioetcd.actors.lease.queue import LeaseQueue
from trioetcd.actors.lease.table import LeaseChanges


def grant(queue: LeaseQueue, lease_id: int, ttl: int, now: float) -> None:
    queue.change(LeaseChanges(granted={lease_id: ttl}), now)


def revoke(queue: LeaseQueue, lease_id: int, now: float) -> None:
    queue.change(LeaseChanges(revoked={lease_id}), now)


def checkpoint(queue: LeaseQueue, lease_id: int, remaining_ttl: int, now: float) -> None:
    queue.change(LeaseChanges(checkpointed={lease_id: remaining_ttl}), now)


def primary(**options: float) -> LeaseQueue:
    queue = LeaseQueue(**options)
    queue.promote(0.0, 0.0)
    return queue
