"""Audit log: writes one line for each call to a file of its own.

Inbox     none: calls append records; further calls wait while MOST_RECORDS are unwritten.
Waits on  the worker, to write all gathered records at once.
Restarts  no: an operator who asked for an audit log wants no call without a line.

Lines are handed to the operating system, and synced only when the file is closed.  If the file
cannot be written, the member's log says so and calls continue; once it can be written again, it
gets a line with the number of lost records.
"""

from __future__ import annotations

import datetime
import json
import os.path
from collections.abc import Callable
from contextlib import closing

import trio

from trioetcd.actors.kernel import Worker
from trioetcd.actors.wal.disk import Disk, WritableFile
from trioetcd.server.api.observe.interceptors import Ended
from trioetcd.server.api.pipeline.permissions import NotYetApplied, Permissions
from trioetcd.server.audit.records import Record, line_of
from trioetcd.wire.errors import EtcdError, code_name
from trioetcd.wire.grpc.server.service import Context, Method
from trioetcd.wire.support.log import Log

MOST_RECORDS = 10_000  # unwritten
FILE_BYTES = 100 << 20  # after which another file is begun, and this one gets the time as suffix
RETRY_SECONDS = 1.0  # after a write that failed
HEADER_BYTES = 64  # of an answer: its header is in them
WATCH = "/etcdserverpb.Watch/Watch"
CREATE = b"\x0a"  # what a WatchRequest begins with that begins a watch


class Audit:
    """The handle; an `Observer`."""

    def __init__(self, permissions: Permissions, unix_seconds: Callable[[], float]) -> None:
        self._permissions = permissions
        self._unix_seconds = unix_seconds
        self._written = trio.lowlevel.ParkingLot()
        self.gathered = trio.Event()
        self.records: list[Record] = []

    # -- What calls leave

    def caller(self, context: Context) -> str:
        """The user of a call.  After AuthDisable there are no users, so its own line names none."""
        try:
            return self._permissions.identify(context).username
        except (EtcdError, NotYetApplied):
            return ""  # an invalid token: the result says so

    def ended(self, call: Ended) -> None:
        method, context, payload, _, status, message, error, caller = call
        if method.path == WATCH and not error:
            return  # each of its watches has a line
        caller = caller or self.caller(context)
        self._add(method, context, caller, payload, code_name(status), error, message)

    def received(self, method: Method, context: Context, message: bytes) -> None:
        if method.path == WATCH and message[:1] == CREATE:
            self._add(method, context, self.caller(context), message, "asked", "", b"")

    def _add(
        self,
        method: Method,
        context: Context,
        caller: str,
        payload: bytes,
        result: str,
        error: str,
        message: bytes,
    ) -> None:
        now = datetime.datetime.fromtimestamp(self._unix_seconds(), datetime.UTC)
        time = now.replace(tzinfo=None).isoformat(timespec="microseconds") + "Z"
        self.records.append(
            Record(
                time,
                caller,
                context.peer,
                method.path,
                payload,
                result,
                error,
                message[:HEADER_BYTES],
            )
        )
        if len(self.records) == 1:
            self.gathered.set()

    @property
    def is_full(self) -> bool:
        return len(self.records) >= MOST_RECORDS

    async def room(self) -> None:
        while self.is_full:
            await self._written.park()

    # -- What is written

    def take(self) -> list[Record]:
        taken, self.records = self.records, []
        self.gathered = trio.Event()
        self._written.unpark_all()
        return taken


class AuditFile:
    """Lines at the end of a file.  Blocks."""

    def __init__(self, disk: Disk, path: str, unix_seconds: Callable[[], float]) -> None:
        self._disk = disk
        self._path = path
        self._unix_seconds = unix_seconds
        self._file: WritableFile | None = None
        self._size = 0
        self._aside = ""  # where the last file has gone
        self.lost = 0  # records, since the last that was written

    def write(self, records: list[Record]) -> None:
        """Raises OSError: the records are lost, and counted in `lost`."""
        try:
            data = "".join(map(line_of, records)).encode()
            if self.lost:
                data = json.dumps({"lost": self.lost}).encode() + b"\n" + data
            self.open().write(data)
        except OSError:
            self.lost += len(records)
            self.close()
            raise
        self.lost = 0
        self._size += len(data)
        if self._size >= FILE_BYTES:
            self.close()
            self._aside = f"{self._path}.{int(self._unix_seconds())}"
            self._disk.rename(self._path, self._aside)

    def open(self) -> WritableFile:
        """Raises OSError."""
        if self._file is None:
            directory = os.path.dirname(self._path) or "."
            if os.path.basename(self._path) in self._disk.list(directory):
                there = self._disk.open(self._path)
                self._size = there.size
                there.close()
                self._file = self._disk.append(self._path, self._size)
            else:
                self._size = 0
                self._file = self._disk.create(self._path, 0)
                if self._aside:  # the new file gets the permissions of the old one
                    self._disk.copy_access(self._aside, self._path)
        return self._file

    def close(self) -> None:
        """Sync and close the file.  Raises OSError: lines that were written may be lost."""
        file, self._file = self._file, None
        if file is not None:
            with closing(file):
                file.datasync()


async def run_audit(
    audit: Audit,
    file: AuditFile,
    worker: Worker,
    log: Log,
    *,
    task_status: trio.TaskStatus[Audit] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Write records until cancelled, and then those that are still unwritten.

    Raises:
        OSError: the file cannot be opened at the start.
    """
    await worker.run(file.open)
    task_status.started(audit)
    try:
        while True:
            await audit.gathered.wait()
            if not await _write(audit, file, worker, log):
                await trio.sleep(RETRY_SECONDS)
    finally:
        if audit.records:
            await _write(audit, file, worker, log)
        try:
            with trio.CancelScope(shield=True):
                await worker.run(file.close)
        except OSError as error:
            log.error("failed to write audit log", error=str(error))


async def _write(audit: Audit, file: AuditFile, worker: Worker, log: Log) -> bool:
    """Write the gathered records.  Not cancellable, or records already taken would be lost."""
    try:
        with trio.CancelScope(shield=True):
            await worker.run(file.write, audit.take())
    except OSError as error:
        log.error("failed to write audit log", error=str(error))
        return False
    return True
