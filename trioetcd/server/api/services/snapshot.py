"""Maintenance.Snapshot: streams the database to a client in etcd's file format.

The pages are built from a read transaction while they are sent; writes continue meanwhile.
Source: etcd server/etcdserver/api/v3rpc/maintenance.go (Snapshot).
"""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from itertools import islice

import trio

from trioetcd.actors.backend.actor import BackendActor
from trioetcd.actors.backend.engine import Snapshot
from trioetcd.server.api.pipeline.clients import Client, Clients, FairLimiter
from trioetcd.server.api.pipeline.request_parser import parse_streamed
from trioetcd.server.api.pipeline.sliced_work import in_turns, run_slice
from trioetcd.wire.back_pressure.backlog import REPORT_SECONDS
from trioetcd.wire.back_pressure.snapshot_limits import Transfer, displaced, may_begin
from trioetcd.wire.errors import ClientStalled, Refused, Status
from trioetcd.wire.grpc.server.handlers import STALL_SECONDS, send_unless_stalled
from trioetcd.wire.grpc.server.service import Registry, ServerStream
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.log import Log
from trioetcd.wire.version import STORAGE_VERSION

__all__ = ["STALL_SECONDS", "SnapshotService"]

PATH = "/etcdserverpb.Maintenance/Snapshot"
BLOB_BYTES = 64 * 1024  # per message; faster than etcd's 32 KiB
STEP_BLOBS = 2  # sent in one step of the event loop


class SnapshotService:
    def __init__(
        self, backend: BackendActor, clients: Clients, fits: Callable[[int], bool], log: Log
    ) -> None:
        """`fits` tells whether so many more bytes leave the database's disk its reserve."""
        self._fits = fits
        self._clients = clients
        self._backend = backend
        self._log = log
        self._queue = FairLimiter(1, both_ends=True)  # its holder is the next to begin
        self._open: dict[Transfer, trio.CancelScope] = {}
        self._closed = trio.lowlevel.ParkingLot()  # unparked when `_open` shrinks

    def register(self, registry: Registry) -> None:
        registry.stream(PATH, self.snapshot, kind="server_stream")

    async def snapshot(self, stream: ServerStream) -> None:
        """Send a file with all entries applied so far, then its SHA-256."""
        parse_streamed(etcdserverpb.SnapshotRequest, await stream.receive() or b"")
        client = self._clients.of(stream.context)
        async with self._slot(client) as transfer:
            with self._backend.unless_stalled():
                snapshot = await self._backend.open_snapshot()
            began = trio.current_time()
            try:
                with self._backend.large_writes():  # the client may write to the same disk
                    await self._send(stream, snapshot, client, transfer)
            finally:
                snapshot.close()
                self._backend.snapshots.note(trio.current_time() - began)

    @asynccontextmanager
    async def _slot(self, client: Client) -> AsyncIterator[Transfer]:
        """Wait until one more snapshot may be open.  Raises Refused if another displaces it."""
        transfer, scope = Transfer(), trio.CancelScope()
        async with self._queue.slot(client):
            while not may_begin(len(self._open), self._copies_fit):
                if slowest := displaced(self._open, trio.current_time()):
                    self._open[slowest].cancel()
                with trio.move_on_after(REPORT_SECONDS):
                    await self._closed.park()
            self._open[transfer] = scope
        try:
            with scope:
                yield transfer
            if scope.cancelled_caught:
                self._log.warning(
                    "aborted a slow snapshot download, because another snapshot request is waiting",
                    remote_addr=client.peer.address,
                    sent_bytes=transfer.sent,
                )
                raise Refused(
                    Status.UNAVAILABLE,
                    f"etcdserver: this member sends {len(self._open)} snapshots at a time, and "
                    "this one was read too slowly; try again later",
                )
        finally:
            del self._open[transfer]
            self._closed.unpark()

    def _copies_fit(self, count: int) -> bool:
        return self._fits(count * self._backend.backend.engine.size())

    async def _send(
        self, stream: ServerStream, snapshot: Snapshot, client: Client, transfer: Transfer
    ) -> None:
        from trioetcd.actors.bolt.snapshot_contents import buckets_of  # not needed at startup
        from trioetcd.actors.bolt.snapshot_file import cut_with_digest
        from trioetcd.actors.bolt.writer import BoltWriter

        began = trio.current_time()
        writer = BoltWriter(lambda: buckets_of(snapshot, STORAGE_VERSION))
        await in_turns(writer.layout(), client)
        total = remaining = transfer.size = writer.size
        self._log.info("sending database snapshot to client", total_bytes=total)
        blobs = cut_with_digest(writer.pages(), BLOB_BYTES)
        while some := await run_slice(lambda: list(islice(blobs, STEP_BLOBS)), client):
            for blob in some:
                remaining = max(0, remaining - len(blob))  # the digest does not count
                client.bytes += len(blob)
                transfer.begin_send(trio.current_time())
                await _send(stream, blob, remaining)
                transfer.end_send(len(blob), trio.current_time())
        took = f"{trio.current_time() - began:.3f}s"
        self._log.info(
            "successfully sent database snapshot to client", total_bytes=total, took=took
        )


async def _send(stream: ServerStream, blob: bytes, remaining: int) -> None:
    """Raises Refused if the client stops reading."""
    message = etcdserverpb.SnapshotResponse(
        remaining_bytes=remaining, blob=blob, version=STORAGE_VERSION
    ).SerializeToString()
    if stream.unsent < STEP_BLOBS * BLOB_BYTES:
        await stream.send(message)  # does not block with so little unsent
        return
    try:
        await send_unless_stalled(stream, message)
    except ClientStalled:
        raise Refused(Status.UNAVAILABLE, "the client has stopped reading the snapshot") from None
