"""A store, its watchers, and clients that keep what they are sent."""

import random
from collections.abc import Iterable

from google.protobuf.unknown_fields import UnknownFieldSet

from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.engine import MemoryEngine
from trioetcd.actors.lease.table import LeaseTable
from trioetcd.actors.mvcc.compaction import Compaction
from trioetcd.actors.mvcc.store import Store
from trioetcd.actors.watch.hub import WatchSet
from trioetcd.actors.watch.watcher import ProgressSchedule, Stream
from trioetcd.wire.grpc.framing import PREFIX_BYTES
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.pb.varint import encode

INTERVAL = 100.0  # seconds between progress ticks
MAX_STEPS = 20_000  # of one catch-up, so that a bug cannot hang a test


def header(revision: int) -> bytes:
    """A header that holds nothing else."""
    field = b"\x18" + encode(revision) if revision else b""
    return b"\x0a" + encode(len(field)) + field


def parse(frame: bytes) -> etcdserverpb.WatchResponse:
    size = int.from_bytes(frame[1:PREFIX_BYTES], "big")
    assert frame[0] == 0
    assert len(frame) == PREFIX_BYTES + size
    response = etcdserverpb.WatchResponse.FromString(frame[PREFIX_BYTES:])
    assert not UnknownFieldSet(response)
    return response


def shown(response: etcdserverpb.WatchResponse) -> str:
    """A response in a line: revision, id, flags, and events as `+key=value@revision`."""
    parts = [str(response.header.revision), f"#{response.watch_id}"]
    parts += [name for name in ("created", "canceled", "fragment") if getattr(response, name)]
    if response.compact_revision:
        parts.append(f"compacted {response.compact_revision}")
    if response.cancel_reason:
        parts.append(response.cancel_reason)
    for event in response.events:
        kv = event.kv
        text = f"-{kv.key.decode()}" if event.type else f"+{kv.key.decode()}={kv.value.decode()}"
        text += f"@{kv.mod_revision}"
        if event.HasField("prev_kv"):
            text += f" (was {event.prev_kv.value.decode()}@{event.prev_kv.mod_revision})"
        parts.append(text)
    return " ".join(parts)


class Client:
    """A sink that takes `limit` responses until they are read."""

    def __init__(self, limit: int = 1000) -> None:
        self.limit = limit
        self.frames: list[bytes] = []
        self.stopped = False
        self.was_refused = False
        self.used = 0.0

    def offer(self, frame: bytes, rest=()) -> bool:
        if len(self.frames) >= self.limit:
            self.was_refused = True
            return False
        self.push(frame, rest)
        return True

    def push(self, frame: bytes, rest=()) -> None:
        self.frames.append(b"".join((frame, *rest)) if rest else frame)

    def note_denial(self, access: object) -> None:
        pass

    def stop(self) -> None:
        self.stopped = True

    def read(self) -> list[etcdserverpb.WatchResponse]:
        frames, self.frames = self.frames, []
        return [parse(frame) for frame in frames]


def new_store() -> Store:
    backend = Backend(MemoryEngine())
    return Store(backend, LeaseTable(backend, min_ttl=1))


class World:
    """A store with watchers.  `lines` returns what a client has read after all changes."""

    def __init__(self, *, fragment_bytes: int = 1 << 30) -> None:
        self.store = new_store()
        self.ticks = ProgressSchedule(random.Random(1), INTERVAL)
        self.watches = WatchSet(self.store, header, self.ticks, fragment_bytes=fragment_bytes)
        self.now = 0.0
        self.clients = 0

    def client(self, limit: int = 1000) -> Stream:
        self.clients += 1
        client = Client(limit)
        stream = Stream(client, self.clients, client)
        self.watches.open(stream)
        return stream

    def watch(self, stream: Stream, key: bytes = b"", **fields: object) -> None:
        request = etcdserverpb.WatchCreateRequest(key=key, **fields)
        self.watches.create(stream, request, self.now)

    def put(self, *pairs: tuple[bytes, bytes] | bytes) -> int:
        """Put each pair in a revision of its own.  Returns the last revision."""
        for pair in pairs:
            key, value = pair if isinstance(pair, tuple) else (pair, b"v")
            self.store.apply_put(etcdserverpb.PutRequest(key=key, value=value))
        return self.store.revision

    def put_together(self, keys: Iterable[bytes], value: bytes = b"v") -> None:
        """Put all keys in one revision."""
        for key in keys:
            self.store.put(key, value, 0)
        self.store.end_revision()

    def delete(self, key: bytes, end: bytes = b"") -> None:
        self.store.apply_delete_range(etcdserverpb.DeleteRangeRequest(key=key, range_end=end))

    def compact(self, revision: int, *, clean: bool = True) -> None:
        self.store.apply_compaction(etcdserverpb.CompactionRequest(revision=revision))
        compaction = Compaction(self.store, 100)
        while clean and compaction.step():
            pass

    def settle(self) -> None:
        """Do the work of the hub's actor until nothing is left."""
        for _ in range(MAX_STEPS):
            for _ in self.watches.publish():
                pass
            if not self.watches.behind:
                return
            self.watches.catch_up()
        raise AssertionError("the watchers never catch up")

    def responses(self, stream: Stream) -> list[etcdserverpb.WatchResponse]:
        self.settle()
        assert isinstance(stream.sink, Client)
        return stream.sink.read()

    def lines(self, stream: Stream) -> list[str]:
        return [shown(response) for response in self.responses(stream)]
