"""Reads the iterable of a `put_many`, and tells each error how far the call has got.

A generator such as `(f(x) for x in items)` skips values if another task changes `items` while it is
suspended.  So it is read ahead before the call first waits, in the caller's own task or thread.

But reading takes memory, keeps the workers waiting, and blocks the event loop that renews the
caller's leases.  It is therefore bounded by size and time, and the rest is read between the writes.
A fast generator gets more time, since it is the kind that reads a collection in memory.

All reads happen in the caller's own context, because a generator may set a context variable during
one read and reset it during another.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, MappingView, Sequence, Set
from contextlib import contextmanager
from dataclasses import dataclass

import trio

from trioetcd.client.values import Value, value_bytes
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.support.portability.os_processes import steady_seconds

WHOLE_BYTES = 64 << 20  # of a generator's values that are read before any is written
WHOLE_SECONDS = 1.0  # of reading before any value is written
FAST_WHOLE_SECONDS = 3.0  # the same for a fast generator
FAST_VALUES_PER_SECOND = 10_000
OVERHEAD_BYTES = 48  # that a value needs in memory besides its length, even if it is empty
PART_VALUES = 1200  # in a part; a multiple of the items in one transaction
PART_BYTES = 8 << 20  # of a part that is read between the writes
PART_SECONDS = 0.25  # for reading such a part
# The pause after a slow read, as a share of its time.  The keep-alives that the read has delayed
# get their responses in it, and need not wait for the next slow read too.
PAUSE_SHARE = 0.05


@dataclass(slots=True)
class Progress:
    """How many values have been written.  It is right whenever the call is interrupted."""

    added: int = 0
    in_doubt: int = 0  # the next values, which a server may have received


class ValueStream:
    """The values of one call, as bytes.  Raises TypeError, and whatever the iterable raises."""

    def __init__(self, values: Iterable[Value], progress: Progress) -> None:
        if isinstance(values, str | bytes | bytearray | memoryview | Mapping):
            kind = type(values).__name__
            raise TypeError(
                f"`put_many` takes a list of values, not {kind}: use `put` for one item"
            )
        self.progress = progress
        self.count = 0  # of the values that have been read
        self.has_more = True  # to read
        self.is_bridged = False  # a bridge calls `read_part` and Trio's `put_many` in turns
        self._unread = iter(values)
        self._ready = deque[bytes]()
        self._read_seconds = 0.0  # of the last read
        # Having a length is not enough: a progress bar has one, and may wrap a slow generator.
        is_in_memory = isinstance(values, Sequence | Set | MappingView)
        self._read((lambda *_: False) if is_in_memory else _has_read_ahead)

    async def next_part(self) -> list[bytes]:
        """The next values to write.  The list is empty at the end, or if a bridge has to read."""
        if self.has_more and not self._ready:
            if self._read_seconds >= PART_SECONDS:
                await trio.sleep(self._read_seconds * PAUSE_SHARE)
            if not self.is_bridged:
                self.read_part()
        return [self._ready.popleft() for _ in range(min(len(self._ready), PART_VALUES))]

    def read_part(self) -> None:
        """Read further values, after all earlier ones have been written."""
        try:
            self._read(_has_read_part)
        except Exception as error:
            error.add_note(f"`put_many` had already added the first {self.count} items")
            raise

    def _read(self, is_enough: Callable[[int, int, float], bool]) -> None:
        size, began = 0, steady_seconds()
        for value in map(value_bytes, self._unread):
            self._ready.append(value)
            size += len(value) + OVERHEAD_BYTES
            self._read_seconds = steady_seconds() - began
            if is_enough(len(self._ready), size, self._read_seconds):
                break
        else:
            self.has_more = False
        self.count += len(self._ready)


def _has_read_ahead(count: int, size: int, seconds: float) -> bool:
    is_fast = count >= seconds * FAST_VALUES_PER_SECOND
    return size > WHOLE_BYTES or seconds >= (FAST_WHOLE_SECONDS if is_fast else WHOLE_SECONDS)


def _has_read_part(count: int, size: int, seconds: float) -> bool:
    return count >= PART_VALUES or size > PART_BYTES or seconds >= PART_SECONDS


@contextmanager
def open_values(values: Iterable[Value] | ValueStream) -> Iterator[ValueStream]:
    """Read ahead, and give each error of the block the attributes `added` and `in_doubt`.

    The asyncio and blocking clients enter this on their side of the bridge, which has errors of its
    own, such as `LeaseLost`.  They pass the stream to the Trio client in place of the iterable,
    and do so again after each further part that they have read.
    """
    if isinstance(values, ValueStream):
        values.is_bridged = True
        yield values
        return
    progress = Progress()
    try:
        yield ValueStream(values, progress)
    except Exception as error:
        if isinstance(error, EtcdError) or not hasattr(error, "added"):  # it may be the program's
            vars(error).update(added=progress.added, in_doubt=progress.in_doubt)
        raise
