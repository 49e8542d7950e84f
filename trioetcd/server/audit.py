"""Audit log: writes one line for each call to a file of its own.

Inbox     none: calls append records; further calls wait while MAX_RECORDS are unwritten.
Waits on  the executor, to write all gathered records at once.
Restarts  no: an operator who asked for an audit log wants no call without a line.

Lines are handed to the operating system, and synced only when the file is closed.  If the file
cannot be written, the member's log says so and calls continue; once it can be written again, it
gets a line with the number of lost records.  logrotate may truncate or rename the file at any time.
"""

import datetime
import json
import os.path
from collections.abc import Callable, Iterable, Mapping
from contextlib import closing, suppress
from typing import NamedTuple

import trio
from google.protobuf.message import DecodeError

from trioetcd.actors.kernel import Executor
from trioetcd.actors.wal.disk import Disk, WritableFile
from trioetcd.server.api.observe.interceptors import Ended
from trioetcd.server.api.observe.request_summary import request_of, summarize_message
from trioetcd.server.api.observe.txn_branches import Branch, branch_of
from trioetcd.server.api.pipeline.permissions import NotYetApplied, Permissions
from trioetcd.wire.errors import EtcdError, code_name
from trioetcd.wire.grpc.health_probe import is_probe
from trioetcd.wire.grpc.server.service import Context, Method
from trioetcd.wire.net.network import Peer
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.log import Log
from trioetcd.wire.support.sandbox import sandbox_hint

MAX_RECORDS = 10_000  # unwritten
FILE_BYTES = 100 << 20  # after which the file is rotated, with the time as its suffix
RETRY_SECONDS = 1.0  # after a write that failed
HEADER_BYTES = 64  # kept of a response, enough for its header
WATCH = "/etcdserverpb.Watch/Watch"
CREATE = b"\x0a"  # the tag of WatchRequest field 1, create_request


class Audit:
    """The handle; an `Observer`."""

    def __init__(self, permissions: Permissions, unix_seconds: Callable[[], float]) -> None:
        self._permissions = permissions
        self._unix_seconds = unix_seconds
        self._written = trio.lowlevel.ParkingLot()
        self.gathered = trio.Event()
        self.records: list[Record] = []

    # -- Recording calls

    def caller(self, context: Context) -> str:
        """The user of a call.  After AuthDisable there are no users, so its own line names none."""
        try:
            return self._permissions.identify(context).username
        except EtcdError, NotYetApplied:
            return ""  # an invalid token: the result says so

    def ended(self, call: Ended) -> None:
        method, context, payload, _, status, message, error, caller, rest = call
        if method.path == WATCH and not error:
            return  # each of its watches has a line
        if is_probe(method.path, payload, context.metadata):
            return  # idle clients send one every few seconds
        caller = caller or self.caller(context)
        branch = branch_of((message, *rest)) if method.path == _TXN and message else None
        self._add(method, context, caller, payload, code_name(status), error, message, branch)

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
        branch: Branch | None = None,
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
                branch,
            )
        )
        if len(self.records) == 1:
            self.gathered.set()

    @property
    def is_full(self) -> bool:
        return len(self.records) >= MAX_RECORDS

    async def wait_for_capacity(self) -> None:
        while self.is_full:
            await self._written.park()

    # -- Writing

    def take(self) -> list[Record]:
        taken, self.records = self.records, []
        self.gathered = trio.Event()
        self._written.unpark_all()
        return taken


class AuditFile:
    """Appends lines to the audit file.  Blocks."""

    def __init__(self, disk: Disk, path: str, unix_seconds: Callable[[], float]) -> None:
        self._disk = disk
        self._path = path
        self._unix_seconds = unix_seconds
        self._file: WritableFile | None = None
        self._is_reopened = False  # nothing was written since the file was opened
        self._size = 0
        self._rotated = ""  # path of the last rotated file
        self.lost = 0  # records, since the last that was written

    def write(self, records: list[Record]) -> None:
        """Raises OSError: the records are lost, and counted in `lost`."""
        try:
            data = "".join(map(line_of, records)).encode()
            if self.lost:
                data = json.dumps({"lost": self.lost}).encode() + b"\n" + data
            file = self.open()
            if self._is_reopened and self._has_torn_line():
                data = b"\n" + data
            file.write(data)
        except OSError:
            self.lost += len(records)
            self.close()
            raise
        self.lost, self._is_reopened = 0, False
        self._size += len(data)
        if self._size >= FILE_BYTES:
            self._size = self._measure()  # another program may have rotated the file
        if self._size >= FILE_BYTES:
            self.close()
            self._rotated = f"{self._path}.{int(self._unix_seconds())}"
            self._disk.rename(self._path, self._rotated)

    def open(self) -> WritableFile:
        """Raises OSError."""
        if self._file is None:
            directory = os.path.dirname(self._path) or "."
            if os.path.basename(self._path) not in self._disk.list(directory):
                self._disk.create(self._path, 0).close()
                if self._rotated:  # the new file gets the permissions of the old one
                    self._disk.copy_access(self._rotated, self._path)
            self._size = self._measure()
            self._file, self._is_reopened = self._disk.append(self._path, None), True
        return self._file

    def _has_torn_line(self) -> bool:
        """Whether the file ends in the middle of a line, as after a power cut."""
        with suppress(FileNotFoundError), closing(self._disk.open(self._path)) as file:
            return file.size > 0 and file.read(file.size - 1, 1) not in (b"\n", b"")
        return False

    def _measure(self) -> int:
        try:
            with closing(self._disk.open(self._path)) as file:
                return file.size
        except FileNotFoundError:  # it has just been renamed
            return 0

    def close(self) -> None:
        """Sync and close the file.  Raises OSError: lines that were written may be lost."""
        file, self._file = self._file, None
        if file is not None:
            with closing(file):
                file.datasync()


async def run_audit(
    audit: Audit,
    file: AuditFile,
    executor: Executor,
    log: Log,
    *,
    task_status: trio.TaskStatus[Audit] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Write records until cancelled, and then those that are still unwritten.

    Raises:
        OSError: the file cannot be opened at startup.
    """
    await executor.run(file.open)
    task_status.started(audit)
    try:
        while True:
            await audit.gathered.wait()
            if not await _write(audit, file, executor, log):
                await trio.sleep(RETRY_SECONDS)
    finally:
        if audit.records:
            await _write(audit, file, executor, log)
        try:
            with trio.CancelScope(shield=True):
                await executor.run(file.close)
        except OSError as error:
            log.error("failed to write audit log", error=str(error))


async def _write(audit: Audit, file: AuditFile, executor: Executor, log: Log) -> bool:
    """Write the gathered records.  Not cancellable, or records already taken would be lost."""
    try:
        with trio.CancelScope(shield=True):
            await executor.run(file.write, audit.take())
    except OSError as error:
        log.error("failed to write audit log", error=str(error) + sandbox_hint(error))
        return False
    return True


# -- Lines: user, address, request and result.  Never values or secrets.

MAX_OPERATIONS = 100  # of one transaction that are listed; the rest are counted
MAX_KEY_BYTES = 1024  # of one key
_WITH_KEYS = {f"/etcdserverpb.KV/{name}" for name in ("Range", "RangeStream", "Put", "DeleteRange")}
_TXN = "/etcdserverpb.KV/Txn"
_encode = json.JSONEncoder(separators=(",", ":")).encode  # `dumps` would make one for each line


class Record(NamedTuple):
    """A call whose line is not yet written."""

    time: str
    user: str  # empty without authentication
    peer: Peer
    path: str
    payload: bytes
    result: str  # the status's name, or what happened
    error: str
    message: bytes  # the response, for its revision
    branch: Branch | None = None  # of a transaction that has a response


def line_of(record: Record) -> str:
    shown: dict[str, object] = {
        "time": record.time,
        "user": record.user,
        "address": record.peer.address,
        "method": record.path,
        **_request_fields(record.path, record.payload, record.branch),
    }
    if record.peer.common_name:
        shown["common-name"] = record.peer.common_name
    revision = revision_of(record.message)
    if revision:
        shown["revision"] = revision
    shown["result"] = record.result
    if record.error:
        shown["error"] = record.error
    return _encode(shown) + "\n"


def revision_of(message: bytes) -> int:
    """The revision in the header of a response, which is its first field; 0 if there is none."""
    if message[:1] != b"\x0a" or len(message) < 2 or message[1] > 0x7F:
        return 0
    try:
        header = etcdserverpb.ResponseHeader.FromString(message[2 : 2 + message[1]])
    except DecodeError:
        return 0
    return header.revision


def _request_fields(path: str, payload: bytes, branch: Branch | None) -> dict[str, object]:
    if path == WATCH:
        return _watch(payload)
    request = request_of(path, payload)
    if request is None:
        return {}
    if path in _WITH_KEYS:
        return _keys(request)
    if isinstance(request, etcdserverpb.TxnRequest):
        return _transaction(request, branch)
    words = summarize_message(request)
    return {"request": words} if words else {}


def _watch(payload: bytes) -> dict[str, object]:
    try:
        request = etcdserverpb.WatchRequest.FromString(payload)
    except DecodeError:
        return {}
    return _keys(request.create_request) if request.HasField("create_request") else {}


def _keys(request: object) -> dict[str, object]:
    shown = text_of("key", getattr(request, "key", b""))
    range_end = getattr(request, "range_end", b"")
    return shown | text_of("range-end", range_end) if range_end else shown


def _transaction(request: etcdserverpb.TxnRequest, taken: Branch | None) -> dict[str, object]:
    """A transaction's comparisons, the operations of both branches, and which branch ran."""
    shown: dict[str, object] = {"compare": [_keys(one) for one in request.compare]}
    for branch in ("success", "failure"):
        operations = getattr(request, branch)
        nested = taken.nested if taken and taken.succeeded == (branch == "success") else {}
        shown[branch] = _operations(operations[:MAX_OPERATIONS], nested)
        if len(operations) > MAX_OPERATIONS:
            shown[f"{branch}-more"] = len(operations) - MAX_OPERATIONS
    outcome = {"succeeded": taken.succeeded} if taken else {}
    return {name: value for name, value in shown.items() if value} | outcome


def _operations(
    operations: Iterable[etcdserverpb.RequestOp], nested: Mapping[int, Branch]
) -> list[dict[str, object]]:
    found: list[dict[str, object]] = []
    for position, operation in enumerate(operations):
        kind = operation.WhichOneof("request")
        if kind is None:
            continue
        inner = getattr(operation, kind)
        what = _transaction(inner, nested.get(position)) if kind == "request_txn" else _keys(inner)
        found.append({"operation": kind.removeprefix("request_"), **what})
    return found


def text_of(name: str, key: bytes) -> dict[str, object]:
    """A key as text, or in hexadecimal under another name if it is not valid UTF-8."""
    cut, key = len(key) > MAX_KEY_BYTES, key[:MAX_KEY_BYTES]
    more: dict[str, object] = {f"{name}-is-cut": True} if cut else {}
    try:
        return {name: key.decode(), **more}
    except UnicodeDecodeError:
        return {f"{name}-hex": key.hex(), **more}
