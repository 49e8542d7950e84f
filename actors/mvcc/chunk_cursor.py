"""Chunk cursor: reads one range as several responses, for RangeStream.

The number of keys in a chunk is etcd's.  etcd uses the bytes of a chunk only to choose the number
of keys in the next one.  Large values after small ones can thus make a message that gRPC clients
reject.  Here a chunk ends before that, and a larger row has a chunk of its own.
Source: etcd 3.7.1 server/etcdserver/v3_server.go (rangeStream, adjustChunkLimit).
"""

from collections import deque
from collections.abc import Iterator, Sequence

from trioetcd.actors.backend.row_cache import frame_rows
from trioetcd.actors.mvcc.ranges import (
    NO_LIMIT,
    SLICE_KEYS,
    RangeCursor,
    ReadableStore,
    bounds,
    revisions_at,
    stripper,
)
from trioetcd.actors.mvcc.row_reads import Entry, read_rows
from trioetcd.wire.errors import Compacted
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.pb.varint import decode, encode

FIRST_KEYS = 10  # in the first chunk, at most
CHUNK_BYTES = (4 << 20) - 1024  # of rows: the 4 MiB that gRPC clients accept, less the other fields
BATCH_ROWS = 16  # read in one call; each may be as large as a request

_KVS = 0x12  # the tag of RangeResponse field 2, kvs

_Range = etcdserverpb.RangeRequest


class ChunkCursor:
    """One range in key order, read in chunks at a fixed revision.

    For each chunk, call `step` until it returns False, then `take_chunk`.  `is_last` tells whether
    it was the last one.  The revision is pinned and the cursor must be closed, like a RangeCursor.
    """

    def __init__(self, request: _Range, store: ReadableStore, target_bytes: int) -> None:
        """Start a range.

        A chunk of less than half of `target_bytes` doubles the number of keys in the next one, and
        a chunk of more than twice `target_bytes` halves it.

        Raises:
            EtcdError: the requested revision cannot be read.
        """
        counting = _Range()
        counting.CopyFrom(request)
        counting.count_only = True
        self._counter = RangeCursor(counting, store)  # also counts keys beyond the limit
        self.current = self._counter.current  # revision for the response's header
        self.is_last = False
        self._store = store
        self._index = store.index
        self._start, self._stop = bounds(request.key, request.range_end)
        self._count_only = self._is_searched = request.count_only
        self._strip = stripper(request, store) if request.keys_only else None
        self._remaining = request.limit if request.limit > 0 else NO_LIMIT  # rows until the limit
        self._found: list[Entry] = []  # puts that have not been read, the next one last
        self._ahead: deque[bytes] = deque()  # rows that have been read and belong to a later chunk
        self._chunk: list[bytes] = []  # rows of the current chunk
        self._size = 0  # bytes of `_chunk`
        self._max_keys = FIRST_KEYS  # in the current chunk
        self._target_bytes = target_bytes
        self._taken = 0  # rows in earlier chunks

    @property
    def delays_compaction(self) -> bool:
        return self._counter.delays_compaction

    def close(self) -> None:
        """Release the pin.  The cursor cannot be read any further.  A second call has no effect."""
        self._counter.close()

    def step(self) -> bool:
        """Do a slice of the work.  Returns False when the chunk is complete.

        Raises:
            Compacted: the store was replaced by one that has compacted this revision.
        """
        revision = self._counter.revision
        if self._store.index is not self._index and revision < self._store.compact_revision:
            raise Compacted
        for _ in range(0, SLICE_KEYS, BATCH_ROWS):
            if self._fill():
                return False
            if self._found:
                self._read()
            elif self._is_searched:
                self.is_last = True
                return self._counter.step()
            else:
                self._search(revision)
                break  # the search may have passed many deleted keys
        return True

    def _fill(self) -> bool:
        """Move rows into the chunk.

        Returns whether the chunk is full and the next one has a row already.
        """
        chunk, ahead = self._chunk, self._ahead
        size = self._size + sum(map(len, ahead))
        if len(chunk) + len(ahead) <= self._max_keys and size <= CHUNK_BYTES:  # usual
            chunk += ahead
            self._size = size
            ahead.clear()
        while ahead:
            size = self._size + len(ahead[0])
            if chunk and (len(chunk) >= self._max_keys or size > CHUNK_BYTES):
                return True
            chunk.append(ahead.popleft())
            self._size = size
        return False

    def _read(self) -> None:
        found = self._found
        kvs = read_rows(self._store.backend, found[-BATCH_ROWS:][::-1], NO_LIMIT)
        del found[-BATCH_ROWS:]
        if self._strip is not None:
            kvs = list(map(self._strip, kvs))
        self._ahead.extend(frame_rows(kvs))

    def _search(self, revision: int) -> None:
        """Find the revisions of the next keys."""
        index, start, stop = self._index, self._start, self._stop
        if index.last <= revision:
            keys = index.keys(start, stop, SLICE_KEYS)
            entries: Sequence[Entry] = index.records(keys)
        else:
            keys = index.all_keys(start, stop, SLICE_KEYS, revision)
            entries = revisions_at(index, revision, keys)
        self._found = list(entries[: self._remaining])[::-1]
        self._remaining -= len(self._found)
        if len(keys) < SLICE_KEYS or not self._remaining:
            self._is_searched = True
        else:
            self._start = keys[-1] + b"\0"

    def take_chunk(self) -> bytes:
        """Return the chunk, which is a RangeResponse without its header, and begin the next one."""
        chunk, size = self._chunk, self._size
        self._taken += len(chunk)
        if size < self._target_bytes // 2:
            self._max_keys *= 2
        elif size > self._target_bytes * 2:
            self._max_keys = max(1, self._max_keys // 2)
        self._chunk, self._size = [], 0
        if self.is_last:
            count = self._counter.count
            if count > self._taken and not self._count_only:
                chunk.append(b"\x18\x01")  # field 3, more
            if count:
                chunk.append(b"\x20" + encode(count))  # field 4, count
        return b"".join(chunk)


class SortedChunkCursor:
    """A ChunkCursor for a range with a sort target: Range's response, cut into chunks.

    etcd sorts each chunk by itself, and then skips or repeats keys.  The results are the same as
    long as the range fits into etcd's first chunk.
    """

    def __init__(self, request: _Range, store: ReadableStore, target_bytes: int) -> None:
        self._range = RangeCursor(request, store)
        self.current = self._range.current
        self.is_last = False
        self._fields = self._split()
        self._chunk: list[bytes] = []
        self._size = 0  # bytes of `_chunk`
        self._max_bytes = min(target_bytes, CHUNK_BYTES)
        self._next_row = b""  # did not fit into the chunk

    @property
    def delays_compaction(self) -> bool:
        return self._range.delays_compaction

    def close(self) -> None:
        self._range.close()

    def step(self) -> bool:
        """Do a slice of the work.  Returns False when the chunk is complete."""
        if self._range.step():
            return True
        for _ in range(SLICE_KEYS):
            field = next(self._fields, None)
            if field is None:
                self.is_last = True
                return False
            if field[0] == _KVS and self._chunk and self._size + len(field) > self._max_bytes:
                self._next_row = field
                return False
            self._chunk.append(field)
            self._size += len(field)
        return True

    def take_chunk(self) -> bytes:
        chunk = b"".join(self._chunk)
        self._chunk, self._size = [self._next_row], len(self._next_row)
        return chunk

    def _split(self) -> Iterator[bytes]:
        """The fields of the complete response: one for each row, then `more` and `count`."""
        for piece in self._range.pieces(b""):
            start = 0
            while start < len(piece):
                number, end = decode(piece, start + 1)
                if piece[start] == _KVS:
                    end += number
                yield piece[start:end]
                start = end


def open_chunks(
    request: _Range, store: ReadableStore, target_bytes: int
) -> ChunkCursor | SortedChunkCursor:
    """Start a RangeStream.  Raises EtcdError if the requested revision cannot be read."""
    kind = ChunkCursor if request.sort_target == _Range.KEY else SortedChunkCursor
    return kind(request, store, target_bytes)
