"""Operations and watches of clients with their results, in a form that can be checked.

Times are Trio's.  An operation of unknown outcome (`result` is None) may have happened at any time
after it was called, or never.  One that was certainly refused is not part of a history.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

from trioetcd.wire.errors import EtcdError

NEVER = float("inf")


class Get(NamedTuple):
    key: bytes
    serializable: bool = False  # may be old, but must have been true at its revision


class Put(NamedTuple):
    key: bytes
    value: bytes
    lease: int = 0


class Delete(NamedTuple):
    """A deletion of one key, or, with a `range_end`, of all keys in the range."""

    key: bytes
    range_end: bytes = b""

    def covers(self, key: bytes) -> bool:
        return self.key <= key < self.range_end if self.range_end else key == self.key


class Swap(NamedTuple):
    """A transaction: put `value` if the key has `expected` (None: is absent), else get it."""

    key: bytes
    expected: bytes | None
    value: bytes


class PutAll(NamedTuple):
    """A transaction that puts several keys."""

    pairs: tuple[tuple[bytes, bytes], ...]


type Request = Get | Put | Delete | Swap | PutAll


class ReadResult(NamedTuple):
    """What a read saw; `value` is None if there is no such key."""

    revision: int  # the store's, from the header
    value: bytes | None = None
    mod_revision: int = 0
    version: int = 0


class WriteResult(NamedTuple):
    revision: int
    deleted: int = 0  # by a Delete


@dataclass(slots=True)
class Operation:
    client: int
    request: Request
    called: float
    returned: float = NEVER
    result: ReadResult | WriteResult | None = None

    @property
    def is_known(self) -> bool:
        return self.result is not None

    def __str__(self) -> str:
        """Leaves out the dots with which long values are padded."""
        times = f"{self.called:.4f} to {self.returned:.4f}"
        return re.sub(r"\.{4,}", "...", f"{self.request} -> {self.result} ({times})")


class Range(NamedTuple):
    """One range of a listing, with the fields of a `RangeRequest`."""

    key: bytes
    range_end: bytes
    revision: int = 0  # the present one
    limit: int = 0
    keys_only: bool = False
    count_only: bool = False
    newest_first: bool = False


@dataclass(slots=True)
class Listing:
    """Ranges that a client read in one call, and their answers."""

    client: int
    ranges: tuple[Range, ...]
    is_serializable: bool
    called: float
    returned: float = NEVER
    revision: int = 0  # the store's, from the header; 0: there was no answer
    bodies: tuple[bytes, ...] = ()  # the answers without their headers
    refusal: EtcdError | None = None


class Event(NamedTuple):
    """A change of one key; `value` is None if it was deleted."""

    revision: int
    key: bytes
    value: bytes | None
    create_revision: int = 0
    version: int = 0
    lease: int = 0


class Delivery(NamedTuple):
    """One response of a watch.  Without events it is progress: all up to `revision` was sent."""

    revision: int  # of the header
    events: tuple[Event, ...] = ()
    is_fragment: bool = False  # the rest of it comes in the next response
    time: float = 0.0
    replaced: tuple[tuple[Event, Event], ...] = ()  # events with `prev_kv`, and that previous put


@dataclass(slots=True)
class WatchRecord:
    """One watch from its creation to its end, whatever connections carried it."""

    start_revision: int  # 0 stands for the present, until the watch has been created
    key: bytes
    range_end: bytes = b""
    deliveries: list[Delivery] = field(default_factory=list)
    is_over: bool = False  # its client has ended it, or its next revision was compacted

    def covers(self, key: bytes) -> bool:
        if not self.range_end:
            return key == self.key
        return key >= self.key and (self.range_end == b"\0" or key < self.range_end)

    def drop_fragments(self) -> None:
        """Drop a response that came in part, since its connection is gone."""
        while self.deliveries and self.deliveries[-1].is_fragment:
            self.deliveries.pop()

    @property
    def next_revision(self) -> int:
        """The revision from which the watch continues."""
        if not self.deliveries:
            return self.start_revision
        last = self.deliveries[-1]
        return 1 + (last.events[-1].revision if last.events else last.revision)


def keys_of(request: Request) -> tuple[bytes, ...]:
    if isinstance(request, PutAll):
        return tuple(key for key, _ in request.pairs)
    return (request.key,)


def is_serializable(one: Operation) -> bool:
    return isinstance(one.request, Get) and one.request.serializable


def has_changed_keys(one: Operation) -> bool:
    """Whether the operation is known to have created the revision of its result."""
    is_write = isinstance(one.result, WriteResult)
    return is_write and (not isinstance(one.request, Delete) or one.result.deleted > 0)


def by_key(operations: Iterable[Operation]) -> dict[bytes, list[Operation]]:
    """A history for each key, without reads that may be old.

    A transaction of several keys is in each of them, as a put.
    """
    found: dict[bytes, list[Operation]] = {}
    for one in operations:
        if is_serializable(one):
            continue
        if isinstance(one.request, PutAll):
            for key, value in one.request.pairs:
                part = Operation(one.client, Put(key, value), one.called, one.returned, one.result)
                found.setdefault(key, []).append(part)
        else:
            found.setdefault(one.request.key, []).append(one)
    return found
