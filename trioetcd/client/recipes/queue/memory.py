"""What a client remembers of its queues.  Programs often make a new `Queue` for each call."""

from __future__ import annotations

from dataclasses import dataclass, field
from math import inf
from typing import NamedTuple, TypeAlias

from trioetcd.client.recipes.queue.keys import Attempt
from trioetcd.client.values import KeyValue

REMEMBERED_QUEUES = 1024  # by one client, which forgets the least recently used


class Failure(NamedTuple):
    """A settled attempt whose item has stayed under its key."""

    attempt: Attempt
    revision: int  # at which it was settled


@dataclass(slots=True)
class QueueMemory:
    """Hints about one queue.  Losing them can cost requests and retries, but no items.

    Items are named without the queue's prefix, because the client's namespaces share the memory.
    """

    has_responded: bool = False  # the cluster was reached once, so outages are waited out
    may_reserve: bool = True  # false if the client's role may only write items
    last_stamp: int = 0  # the time in the latest stamp
    head_keys: int = 1  # how many keys at the head of the queue the latest search needed
    contended_until: float = -inf  # Trio time until which workers join the line before they claim
    has_rivals: bool = False  # another consumer has taken an item that this client wanted
    line_lease: int = 0  # 0 if unknown
    line_renewed_at: float = -inf  # Trio time
    line_checked: tuple[int, float] = (0, -inf)  # a revision, and its Trio time
    # The oldest of the items whose keys say nothing about their age.
    oldest: dict[bytes, KeyValue] = field(default_factory=dict)
    # Failures for whose records the store had no space.
    unrecorded: dict[bytes, Failure] = field(default_factory=dict)


QueueMemories: TypeAlias = dict[bytes, QueueMemory]  # by the queue's name with its namespace


def recall(memories: QueueMemories, full_name: bytes) -> QueueMemory:
    memory = memories[full_name] = memories.pop(full_name, QueueMemory())
    if len(memories) > REMEMBERED_QUEUES:
        del memories[next(iter(memories))]
    return memory
