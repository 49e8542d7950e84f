"""The KV service: ranges, puts, deletions, transactions and compactions.

All complete KV calls in one chunk from a connection arrive together.  Writes are validated and
added to the next proposal.  Reads that the local state can serve are answered in the same step.
Source: etcd server/etcdserver/api/v3rpc/key.go, quota.go; server/etcdserver/v3_server.go.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import NamedTuple

import trio

from trioetcd.actors.apply.applier import CheckedTxns
from trioetcd.actors.apply.operation import tag_of
from trioetcd.actors.auth.tokens import ANONYMOUS, Identity
from trioetcd.actors.kernel import Reply
from trioetcd.actors.mvcc.checks import (
    DEFAULT_MAX_TXN_OPS,
    KEY_BYTES,
    TxnFacts,
    check_delete_range,
    check_put,
    check_range,
    check_txn_incrementally,
    cost_of_put,
)
from trioetcd.actors.mvcc.flat_txn import FlatTxn, check_flat_txn, decode_txn, run_flat_txn
from trioetcd.actors.mvcc.incremental_txn import Cursor, TxnCursor, apply_txn
from trioetcd.actors.mvcc.put_runs import SHORTEST_RUN, decode_run, find_put
from trioetcd.actors.mvcc.ranges import SLICE_KEYS
from trioetcd.actors.mvcc.step_limits import NeedsIncrementalRun, Slices
from trioetcd.actors.mvcc.store import Store
from trioetcd.actors.raft.status import RaftStatus
from trioetcd.server.api.observe.request_times import RANGE, READ_ONLY_TXN, ReadIndexWait
from trioetcd.server.api.observe.slow_requests import SlowRequestLog
from trioetcd.server.api.pipeline.admission import CallFilter, Quota
from trioetcd.server.api.pipeline.header import HeaderWriter
from trioetcd.server.api.pipeline.permissions import NotYetApplied, Permissions
from trioetcd.server.api.pipeline.proposals import (
    DEFAULT_MAX_REQUEST_BYTES,
    PendingProposals,
    Proposals,
    refuse_all,
)
from trioetcd.server.api.pipeline.reads import Reads
from trioetcd.server.api.pipeline.request_parser import parse, parse_flat
from trioetcd.server.api.pipeline.sliced_work import in_turns
from trioetcd.server.api.services.range_stream import RangeStream
from trioetcd.wire.errors import EtcdError, NoSpace, RequestTooLarge, TooManyRequests
from trioetcd.wire.grpc.server.service import Registry, Rest, UnaryCall, finish
from trioetcd.wire.pb import etcdserverpb

PUT, DELETE, TXN = tag_of("put"), tag_of("delete_range"), tag_of("txn")
PUT_PATH, RANGE_PATH = "/etcdserverpb.KV/Put", "/etcdserverpb.KV/Range"
MAX_DEFERRED = 1024  # calls with a token that the local log does not have yet

_ONE_ROW = b"\x18\x01"  # RangeRequest.limit (field 3) = 1

_RangeRequest = etcdserverpb.RangeRequest
_LongRead = tuple[Identity, Cursor]  # the caller, and what remains to be read in slices


class KVService:
    """Invariant: every accepted call is answered once, at the latest at its timeout."""

    def __init__(
        self,
        store: Store,
        proposals: Proposals,
        reads: Reads,
        headers: HeaderWriter,
        status: RaftStatus,
        quota: Quota,
        call_filter: CallFilter,
        permissions: Permissions,
        slow: SlowRequestLog,
        checked_txns: CheckedTxns,
        *,
        max_txn_ops: int = DEFAULT_MAX_TXN_OPS,
        chunk_bytes: int = DEFAULT_MAX_REQUEST_BYTES,
    ) -> None:
        """`chunk_bytes`: approximate size of RangeStream's chunks; in etcd, the request limit."""
        self._store = store
        self._proposals = proposals
        self._reads = reads
        self._header = headers.write
        self._status = status
        self._quota = quota
        self._filter = call_filter
        self._permissions = permissions
        self._slow = slow
        self._times = proposals.times
        self._now = trio.lowlevel.current_clock().current_time
        self._checked_txns = checked_txns
        self._auth = permissions.auth
        self._max_txn_ops = max_txn_ops
        self._range_stream = RangeStream(store, reads, headers.write, permissions, chunk_bytes)
        self._pending = PendingProposals(proposals, headers.write, slow)
        self._handlers: dict[str, Callable[[UnaryCall, _Batch], None]] = {
            RANGE_PATH: self._range,
            PUT_PATH: self._put,
            "/etcdserverpb.KV/DeleteRange": self._delete_range,
            "/etcdserverpb.KV/Txn": self._txn,
        }
        # With authentication on, each read needs a permission check.
        self._handlers_with_auth = self._handlers | {RANGE_PATH: self._any_range}
        self._deferred = 0
        self._nursery: trio.Nursery | None = None  # while it runs

    def register(self, registry: Registry) -> None:
        registry.batch(self, *self._handlers)
        registry.unary("/etcdserverpb.KV/Compact", self.compact)
        registry.stream("/etcdserverpb.KV/RangeStream", self._range_stream.serve, "server_stream")

    @property
    def pending(self) -> int:
        """Number of proposals that wait for their results."""
        return len(self._pending)

    # -- One chunk's calls

    def submit(self, calls: list[UnaryCall]) -> Rest | None:
        """`BatchHandler.submit`."""
        auth_enabled = self._auth.enabled
        batch, began = _Batch(auth_enabled), self._now()
        handlers = self._handlers_with_auth if auth_enabled else self._handlers
        is_open = self._filter.is_open
        if len(calls) >= SHORTEST_RUN and is_open and not auth_enabled:
            self._accept_put_run(calls, batch)
        for call in calls[len(batch.entries) :]:
            try:
                if not is_open:
                    self._filter.check(call)
                handlers[call.method.path](call, batch)
            except NoSpace as refusal:
                self._quota.when_alarmed(partial(call.refuse, refusal))
            except EtcdError as refusal:
                call.refuse(refusal)
            except NotYetApplied as early:
                self._defer(call, early.index)
        if batch.key_reads:
            mean = (self._now() - began) / len(calls)
            self._times.note_reads(RANGE, 0.0, mean, True, batch.key_reads)
        if batch.long_txns:
            return partial(self._validate_long_txns, batch)
        return self._dispatch(batch)

    def _dispatch(self, batch: _Batch) -> Rest | None:
        if batch.waiting_reads:
            self._wait_for_read_index(batch.waiting_reads)
        if batch.entries:
            return self._pending.add(batch.entries, batch.writers)
        return None

    async def _validate_long_txns(self, batch: _Batch) -> None:
        """Dispatch the validated calls, then each long transaction once it is validated.

        The connection waits meanwhile, so a client has at most one chunk in validation.
        """
        await finish(self._dispatch(batch))
        for call, request, work in batch.long_txns:
            last = _Batch(self._auth.enabled)
            try:
                self._accept_txn(call, request, await in_turns(work), last)
            except EtcdError as refusal:
                call.refuse(refusal)
            except NotYetApplied as early:
                self._defer(call, early.index)
            await finish(self._dispatch(last))

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Answer proposals that time out, and retry calls that wait for their token."""
        async with trio.open_nursery() as self._nursery:
            task_status.started()
            await self._pending.run()

    def give_up(self) -> None:
        """Refuse all open proposals, because this member will not learn their results."""
        self._pending.give_up()

    def _defer(self, call: UnaryCall, index: int) -> None:
        """Submit a call again once the log has been applied as far as its token needs."""
        if self._nursery is None or self._deferred >= MAX_DEFERRED:
            call.refuse(TooManyRequests())
            return
        self._deferred += 1
        self._nursery.start_soon(self._resubmit, call, index)

    async def _resubmit(self, call: UnaryCall, index: int) -> None:
        try:
            await self._permissions.reached(index)
            await finish(self.submit([call]))
        except EtcdError as refusal:
            call.refuse(refusal)
        finally:
            self._deferred -= 1

    # -- Writes

    def _put(self, call: UnaryCall, batch: _Batch) -> None:
        cost = cost_of_plain_put(call.payload)
        if cost is None:
            request = parse_flat(etcdserverpb.PutRequest, call)
            check_put(request)
            cost = cost_of_put(request)
        self._propose(PUT, call, cost, batch)

    def _accept_put_run(self, calls: list[UnaryCall], batch: _Batch) -> None:
        """Like `_put`, for the run of plain puts at the start of `calls`, unless one is refused."""
        payloads = [call.payload if call.method.path == PUT_PATH else b"" for call in calls]
        count, cost = cost_of_leading_puts(payloads)
        if count:
            with suppress(RequestTooLarge, NoSpace):
                entries = self._proposals.anonymous_entries(PUT, payloads[:count])
                self._quota.reserve(cost)
                batch.entries, batch.writers = entries, calls[:count]

    def _delete_range(self, call: UnaryCall, batch: _Batch) -> None:
        check_delete_range(parse_flat(etcdserverpb.DeleteRangeRequest, call))
        self._propose(DELETE, call, 0, batch)

    def _propose(self, tag: bytes, call: UnaryCall, cost: int, batch: _Batch) -> None:
        """Add the entry of a validated write; `cost` is 0 if it does not grow the database."""
        user = self._permissions.identify(call.context) if batch.auth_enabled else ANONYMOUS
        entry = self._proposals.entry(tag, call.payload, user)
        if cost:
            self._quota.reserve(cost)
        batch.entries.append(entry)
        batch.writers.append(call)

    def _txn(self, call: UnaryCall, batch: _Batch) -> None:
        flat = decode_txn(call.payload)
        facts = flat and check_flat_txn(flat, self._max_txn_ops)
        if flat and facts:
            cost, is_read_only, is_serializable = facts
            if is_read_only:
                read = _Read(call, lambda: self._answer_flat_txn(call, flat))
                self._serve_or_wait(read, is_serializable, batch)
            else:
                self._propose(TXN, call, cost, batch)
                # A leader will apply this very object.
                if self._status.leading_term and not batch.auth_enabled:
                    self._checked_txns.keep(batch.entries[-1], flat)
            return
        request = parse(etcdserverpb.TxnRequest, call)
        work = check_txn_incrementally(request, self._max_txn_ops)
        try:
            next(work)
        except StopIteration as end:
            self._accept_txn(call, request, end.value, batch)
        else:
            batch.long_txns.append((call, request, work))

    def _accept_txn(
        self, call: UnaryCall, request: etcdserverpb.TxnRequest, facts: TxnFacts, batch: _Batch
    ) -> None:
        cost, is_read_only, is_serializable = facts
        if is_read_only:
            read = _Read(call, lambda: self._answer_txn(call, request))
            self._serve_or_wait(read, is_serializable, batch)
            return
        self._propose(TXN, call, cost, batch)

    def _answer_flat_txn(self, call: UnaryCall, txn: FlatTxn) -> _LongRead | None:
        """Answer a flat transaction that only reads."""
        store = self._store
        if not self._auth.enabled and not store.has_unpublished:
            answer = run_flat_txn(store, txn)
            if answer is not None:
                call.reply(self._header(answer[0]) + answer[1])
                return None
        return self._answer_txn(call, etcdserverpb.TxnRequest.FromString(call.payload))

    def _answer_txn(self, call: UnaryCall, request: etcdserverpb.TxnRequest) -> _LongRead | None:
        """Answer a transaction that only reads: at once, or in slices if it is long."""
        user = ANONYMOUS
        if self._auth.enabled:
            user = self._permissions.identify(call.context)
            self._permissions.checks.txn(user, request)
        store = self._store
        try:
            if not store.has_unpublished:
                revision, body = apply_txn(store, request)
                call.reply(self._header(revision) + body)
                return None
        except NeedsIncrementalRun:
            pass
        return user, TxnCursor(store, request)

    # -- Reads

    def _range(self, call: UnaryCall, batch: _Batch) -> None:
        key, store = key_of_plain_range(call.payload), self._store
        if not key:
            self._any_range(call, batch)
        elif self._status.reads_open and not store.has_unpublished:
            # A read of one key, the most common request.
            call.reply(self._header(store.revision) + store.read_key(key))
            batch.key_reads += 1
        else:
            self._serve_or_wait(_Read(call, partial(self._answer_key, call, key)), False, batch)

    def _answer_key(self, call: UnaryCall, key: bytes) -> _LongRead | None:
        """Answer a read of one key that may have waited."""
        store = self._store
        if store.has_unpublished or self._auth.enabled or call.connection.is_backlogged:
            return self._start_range(call, _RangeRequest(key=key))
        call.reply(self._header(store.revision) + store.read_key(key))
        return None

    def _any_range(self, call: UnaryCall, batch: _Batch) -> None:
        request = parse_flat(_RangeRequest, call)
        check_range(request)
        read = _Read(call, lambda: self._start_range(call, request))
        self._serve_or_wait(read, request.serializable, batch)

    def _serve_or_wait(self, read: _Read, serializable: bool, batch: _Batch) -> None:
        if serializable or self._status.reads_open:
            self._serve(read, 0.0)
        else:
            batch.waiting_reads.append(read)

    def _serve(self, read: _Read, waited: float) -> None:
        """Answer a read that has waited so many seconds, or hand it to `Reads` if it is long."""
        kind = _type_of(read.call)
        began = self._now()

        def note(success: bool) -> None:
            self._times.note_reads(kind, waited, self._now() - began, success)

        try:
            rest = read.answer()
        except EtcdError:
            note(False)
            raise
        if rest is None:
            note(True)
        else:
            self._reads.read(rest[1], read.call, partial(self._finish_range, rest[0], note))

    def _start_range(self, call: UnaryCall, request: _RangeRequest) -> _LongRead | None:
        """Answer a range at once, unless it is long."""
        user = ANONYMOUS
        if self._auth.enabled:
            user = self._permissions.identify(call.context)
            self._permissions.checks.range(user, request)
        immediate_keys = -1 if call.connection.is_backlogged else SLICE_KEYS
        cursor = self._store.cursor(request, immediate_keys)
        if not cursor.is_complete:
            return user, cursor
        call.reply_in_pieces(cursor.pieces(self._header(cursor.current)))
        return None

    def _finish_range(
        self, user: Identity, note: Callable[[bool], None], call: UnaryCall, cursor: Cursor
    ) -> None:
        """Answer a long range, unless the user's permissions changed while it was read."""
        try:
            self._permissions.recheck(user)
        except EtcdError as refusal:
            note(False)
            call.refuse(refusal)
        else:
            note(True)
            call.reply_in_pieces(cursor.pieces(self._header(cursor.current)))

    def _wait_for_read_index(self, waiting: list[_Read]) -> None:
        """Request one read index for all reads of the chunk, and answer them once it is applied."""
        began = trio.current_time()
        calls = [read.call for read in waiting]

        def end_wait() -> float:
            took = trio.current_time() - began
            if took > self._slow.request_seconds:
                self._slow.waited(calls, took)
            return took

        def refuse(error: BaseException) -> None:
            waited = end_wait()
            for call in calls:
                self._times.requests[_type_of(call), False].note(waited)
            refuse_all(calls, error)

        def answer(_: None) -> None:
            waited = end_wait()
            self._times.responding = ReadIndexWait(waited)
            connection = calls[0].connection
            connection.cork()
            for read in waiting:
                try:
                    self._serve(read, waited)
                except EtcdError as refusal:
                    read.call.refuse(refusal)
                except NotYetApplied as early:
                    self._defer(read.call, early.index)
            connection.uncork()
            self._times.responding = None

        self._reads.ask(Reply(answer, refuse))

    # -- Compaction

    async def compact(self, call: UnaryCall) -> bytes:
        request = parse(etcdserverpb.CompactionRequest, call)
        revision, body = await self._proposals.propose("compaction", call.payload, call.context)
        if request.physical:
            await self._reads.apply_actor.wait_compacted(request.revision)
        return self._header(revision) + body


def _type_of(read: UnaryCall) -> str:
    return RANGE if read.method.path == RANGE_PATH else READ_ONLY_TXN


class _Batch:
    """The calls of one chunk, sorted by how they are answered."""

    __slots__ = ("auth_enabled", "entries", "key_reads", "long_txns", "waiting_reads", "writers")

    def __init__(self, auth_enabled: bool) -> None:
        self.auth_enabled = auth_enabled
        self.entries: list[bytes] = []
        self.writers: list[UnaryCall] = []
        self.key_reads = 0  # answered at once
        self.waiting_reads: list[_Read] = []
        self.long_txns: list[tuple[UnaryCall, etcdserverpb.TxnRequest, Slices[TxnFacts]]] = []


class _Read(NamedTuple):
    """A read, which may have to wait until the local state is current."""

    call: UnaryCall
    answer: Callable[[], _LongRead | None]  # None: it has responded


# Requests that are validated from their bytes; any other one gives None, and is parsed.
# Source: etcd api/etcdserverpb/rpc.proto.


def key_of_plain_range(payload: bytes) -> bytes | None:
    """Return the key of a RangeRequest that has only that, or a limit of 1, too."""
    size = len(payload)
    if not 2 < size < 130 or payload[0] != 0x0A:  # RangeRequest.key (field 1), a short one
        return None
    key_bytes = payload[1]
    if key_bytes == size - 2:
        return payload[2:]
    if key_bytes == size - 4 and payload[-2:] == _ONE_ROW:
        return payload[2:-2] or None
    return None


def cost_of_plain_put(payload: bytes) -> int | None:
    """Return `cost_of_put` of a PutRequest that has a key and a value, and perhaps a lease."""
    found = find_put(payload, 0, len(payload))
    if found is None:
        return None
    key_end, value_start, value_end, _ = found
    return KEY_BYTES + key_end - 2 + value_end - value_start


def cost_of_leading_puts(payloads: Iterable[bytes]) -> tuple[int, int]:
    """Return how many PutRequests `decode_run` accepts, and the sum of their `cost_of_put`."""
    keys, values = decode_run(payloads)
    return len(keys), KEY_BYTES * len(keys) + sum(map(len, keys)) + sum(map(len, values))
