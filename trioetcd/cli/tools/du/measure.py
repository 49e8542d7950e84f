"""Measures a running cluster, in the first of these ways that is open to the user.

1. A member of trioetcd reads its own index, and sends a few numbers for each key.
2. Any other server sends root a snapshot, which is read from a temporary file.
3. Other users list the keys, and replay the history with a watch if it is short.

A long history is not replayed.  For every thousand revisions of a watch, etcd reads all later ones
into memory, and blocks writes meanwhile (etcd server/storage/mvcc/watchable_store.go).

The figures are one member's.  A member that is cut off is measured only if no endpoint leads to a
member that is up to date.
"""

import json
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, replace
from http import HTTPStatus
from tempfile import TemporaryFile, gettempdir
from typing import IO

import trio

from trioetcd.actors.bolt.reader import BoltCorrupt
from trioetcd.actors.bolt.snapshot_file import open_database
from trioetcd.actors.mvcc.usage import DatabaseFile, KeyUsage, Tally
from trioetcd.actors.wal.disk import RealDisk
from trioetcd.cli.ctl.endpoints import reason_of
from trioetcd.cli.ctl.key_history import KeyHistory
from trioetcd.cli.ctl.member_http import UserPages
from trioetcd.cli.ctl.replay import Replay
from trioetcd.cli.ctl.session import Session
from trioetcd.cli.ctl.watchdog import unless_stalled
from trioetcd.cli.du.ledger import NoLedger, open_ledger
from trioetcd.cli.du.report import Measurement
from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.tools.common_prefix import common_length
from trioetcd.client import Client, KeyValue, WatchCompacted
from trioetcd.client.values import ALL, prefix_end, prefix_range
from trioetcd.wire.errors import Compacted, EtcdError, PermissionDenied
from trioetcd.wire.net.network import reason

CHECK_SECONDS = 5.0  # for a member to show that it is up to date; an election takes less
PAGE_SECONDS = 30.0  # for a busy member to read one page of its index
SPARE_BYTES = 256 << 20  # that a snapshot leaves free in TMPDIR, which may be a member's disk
# A history is short if etcd sends it in one response, or if it is in a small database.
SHORT_REVISIONS, SMALL_DATABASE_REVISIONS, SMALL_DATABASE_BYTES = 1000, 50_000, 32 << 20
FIRST_PAGE_KEYS, PAGE_KEYS, PAGE_BYTES = 16, 500, 1 << 20  # of a listing

type Progress = Callable[[str, int, int], None]
"""Receives a unit, "keys" or "bytes", how many of them are done, and their total."""


async def measure(
    session: Session, tally: Tally, progress: Progress = lambda unit, done, total: None
) -> Measurement:
    """Fill a tally with the keys of its prefix.

    Raises:
        PermissionDenied: the user may not read all of the prefix.
        EtcdError, CommandFailed: the cluster does not respond.
    """
    meter = _Meter(session, await session.client(), tally, progress)
    start, _ = prefix_range(tally.prefix)
    with session.limit():  # reports a dead cluster or a wrong login in the usual words
        await meter.client.range(start, b"", keys_only=True, serializable=True)
    # For each endpoint that accepts connections, why it may be outdated; empty if it is up to date.
    doubts: dict[str, str] = {}
    for endpoint in session.endpoints:
        with suppress(EtcdError):
            doubts[endpoint] = await meter.doubt_about(endpoint)
        if doubts.get(endpoint) == "" and (found := await meter.from_index(endpoint)):
            return found
    doubts = doubts or {session.endpoints[0]: "it cannot be reached"}
    endpoint = min(doubts, key=lambda one: bool(doubts[one]))  # the first without a doubt, if any
    if not doubts[endpoint]:
        return await meter.from_api(endpoint, is_current=True)
    found = await meter.from_index(endpoint) or await meter.from_api(endpoint, is_current=False)
    return replace(found, doubt=f"{endpoint} may be cut off from the cluster: {doubts[endpoint]}")


class _NoSnapshot(Exception):
    """The text says why, as a clause."""


class _Downloaded:
    """A snapshot that has just been written, as the source of a `BoltReader`."""

    def __init__(self, file: IO[bytes]) -> None:
        file.flush()
        self._file = file
        self.size = file.tell()

    def read(self, offset: int, count: int) -> bytes:
        self._file.seek(offset)
        return self._file.read(count)


@dataclass
class _Meter:
    """The ways to measure: `from_index` is the first, and `from_api` has the other two.

    A way may fail halfway, so the tally is cleared before the next one.  A snapshot's progress
    counts each byte twice: for its download, and for reading it.
    """

    session: Session
    client: Client
    tally: Tally
    progress: Progress

    async def doubt_about(self, endpoint: str) -> str:
        """Why the member may lack writes; empty if it has answered a linearizable read.

        Raises:
            EtcdError: the endpoint refuses connections, or is silent for --dial-timeout.
        """
        [channel] = self.client._endpoints.only(self.session.access.url(endpoint)).channels
        await channel.connected()
        try:
            # A client ends its streams at a member that has stalled, which a snapshot must survive.
            async with self.session.another_client(endpoint) as client:
                with trio.move_on_after(CHECK_SECONDS):
                    await client.range(prefix_range(self.tally.prefix)[0], b"", keys_only=True)
                    return ""
        except (EtcdError, CommandFailed) as error:
            return f"a linearizable read has failed ({reason_of(error)})"
        return f"it has not reached a majority and caught up within {CHECK_SECONDS:g}s"

    async def from_index(self, endpoint: str) -> Measurement | None:
        """None if the endpoint cannot tell, as when its HTTP is served on another port."""
        self.tally.clear()
        with suppress(CommandFailed):
            return await self._from_pages(UserPages(self.session, endpoint))
        return None

    async def _from_pages(self, pages: UserPages) -> Measurement | None:
        """Read `/debug/usage`, whose pages have a line of JSON, and then a line for each key.

        In the JSON, `left` counts the keys from the page's first one on.  `next` has the key and
        the revision at which the next page begins, or is null.
        """
        start, end = prefix_range(self.tally.prefix)
        place, total = [start.hex(), 0], 0
        last: list[KeyUsage] = []  # the next page may have further rows of this key
        while place:
            key, revision = place
            target = f"/debug/usage?key={key}&first={revision}&end={end.hex()}"
            page = await pages.fetch(target, 0 if self.session.has_own_limit else PAGE_SECONDS)
            if page.status != HTTPStatus.OK:
                return None
            head, *lines = page.text.splitlines()
            about = json.loads(head)
            place, total = about["next"], max(total, about["left"])
            self.progress("keys", total - about["left"], total)
            keys = _joined([*last, *map(_key_usage, lines)])
            self.tally.add(keys[:-1])
            last = keys[-1:]
        self.tally.add(last)
        self.progress("keys", total, total)
        return Measurement(self.tally, DatabaseFile(about["size"], about["in_use"]))

    async def from_api(self, endpoint: str, *, is_current: bool) -> Measurement:
        """Try a snapshot, then a watch, and at last only list the keys, without their history."""
        self.tally.clear()
        start, end = prefix_range(self.tally.prefix)
        with suppress(Compacted), self.session.limit():  # checks the permission, and reads no key
            await self.client.range(start, end, limit=1, revision=1, serializable=True)
        database = None
        with suppress(PermissionDenied), self.session.limit():
            status = await self.client.maintenance.status(self.session.access.url(endpoint))
            database = DatabaseFile(status.db_size_bytes, status.db_in_use_bytes)
        try:
            return Measurement(self.tally, await self._from_snapshot(endpoint, database))
        except _NoSnapshot as error:
            why = f"it is too long to replay without slowing this server down, and {error}"
        try:
            if not is_current:
                why = "only a member that is up to date can replay it"
            elif await self._from_watch(database):
                return Measurement(self.tally, database)
        except Compacted, WatchCompacted:
            why = "it was compacted while it was being read"
        except NoLedger as error:
            why = error.text
        self.tally.clear()
        async for page in self._listing(0, serializable=not is_current):
            self.tally.add(KeyUsage(kv.key, len(kv.key) + len(kv.value), 0, 0) for kv in page)
        return Measurement(self.tally, database, why)

    async def _from_snapshot(self, endpoint: str, database: DatabaseFile | None) -> DatabaseFile:
        """Raises _NoSnapshot."""
        try:
            # The file has no name, so no copy of the data remains if this process is killed.
            with TemporaryFile() as file, open_ledger(self.tally) as ledger:
                await self._download(endpoint, file)
                reader = open_database(_Downloaded(file))
                for _ in ledger.add_file(reader):
                    self.progress("bytes", reader.size + reader.size_read, 2 * reader.size)
                    await trio.lowlevel.checkpoint()
                await _run(ledger.settle())
                return database or DatabaseFile(reader.size, reader.size_read)
        except PermissionDenied as error:
            raise _NoSnapshot("only root may read it from a snapshot") from error
        except NoLedger as error:
            raise _NoSnapshot(error.text) from error
        except (EtcdError, CommandFailed) as error:
            raise _NoSnapshot(f"a snapshot has failed ({reason_of(error)})") from error
        except (OSError, BoltCorrupt) as error:
            why = reason(error) if isinstance(error, OSError) else error
            raise _NoSnapshot(f"a snapshot cannot be read by way of TMPDIR ({why})") from error

    async def _download(self, endpoint: str, file: IO[bytes]) -> None:
        space = RealDisk().space(gettempdir())
        snapshot = self.client.maintenance.snapshot(self.session.access.url(endpoint))
        async with AsyncExitStack() as stack:
            # The first chunk can take long: the member may have other snapshots to send first.
            with self.session.own_limit():
                async with unless_stalled(self.session, [endpoint], "Snapshot"):
                    chunks = await stack.enter_async_context(snapshot)
            async for chunk in self.session.each(chunks):
                if space and space.free < 2 * chunks.total_bytes + SPARE_BYTES:
                    raise _NoSnapshot("TMPDIR has too little free space for a snapshot")
                file.write(chunk)
                self.progress("bytes", chunks.received_bytes, 2 * chunks.total_bytes)

    async def _from_watch(self, database: DatabaseFile | None) -> bool:
        """List the keys at the compacted revision, and replay the rest; False if that is long."""
        start, end = prefix_range(self.tally.prefix)
        with self.session.limit():
            last = (await self.client.range(start, b"", keys_only=True)).revision
        first = await KeyHistory(self.session, start).first_readable(1, last)
        is_small = database is not None and database.in_use <= SMALL_DATABASE_BYTES
        if last - first > (SMALL_DATABASE_REVISIONS if is_small else SHORT_REVISIONS):
            return False
        self.tally.clear()
        with open_ledger(self.tally) as ledger:
            async for page in self._listing(first, serializable=False):
                ledger.add((kv.key, kv.value) for kv in page)
            replay = Replay(self.session, start, end, first, last)
            async for event in replay.events():
                if event.is_delete or event.revision > first:  # the listing has the puts
                    ledger.add([(event.key, None if event.is_delete else event.value)])
            await _run(ledger.settle())
        return True

    async def _listing(
        self, revision: int, *, serializable: bool
    ) -> AsyncIterator[tuple[KeyValue, ...]]:
        """The keys in pages, with a pause as long as each read; revision 0: each page's latest.

        etcd counts all keys of a range whatever the limit, and writes wait for that.  So a read
        covers only the keys that share their first `width` bytes with the previous page.  When
        those are exhausted, the next read begins behind them, with a shorter `width`.
        """
        prefix = self.tally.prefix
        at, end = prefix_range(prefix)
        width, limit, done, total = len(prefix), FIRST_PAGE_KEYS, 0, 0
        while True:
            stop, began = prefix_end(at[:width]), trio.current_time()
            with self.session.limit():
                page = await self.client.range(
                    at, stop, limit=limit, revision=revision, serializable=serializable
                )
            done, total = done + len(page), total or page.count
            self.progress("keys", done, max(total, done))
            yield page.items
            if page.more:
                at = page[-1].key + b"\0"
                width = common_length(page[0].key, page[-1].key)
                largest = max(len(kv.key) + len(kv.value) for kv in page)
                limit = min(4 * limit, PAGE_KEYS, PAGE_BYTES // largest + 2)
            elif stop in (end, ALL):
                return
            else:
                at, width = stop, max(len(stop) - 1, len(prefix))
            await trio.sleep(trio.current_time() - began)


def _key_usage(line: str) -> KeyUsage:
    key, live_bytes, revisions, history_bytes = line.split(" ")
    return KeyUsage(bytes.fromhex(key), int(live_bytes), int(revisions), int(history_bytes))


def _joined(parts: list[KeyUsage]) -> list[KeyUsage]:
    """Add up the consecutive parts of each key."""
    keys: list[KeyUsage] = []
    for part in parts:
        if keys and keys[-1].key == part.key:
            _, _, revisions, size = keys.pop()
            revisions, size = revisions + part.history_revisions, size + part.history_bytes
            keys.append(KeyUsage(part.key, part.live_bytes, revisions, size))
        else:
            keys.append(part)
    return keys


async def _run(slices: Iterator[None]) -> None:
    for _ in slices:
        await trio.lowlevel.checkpoint()
