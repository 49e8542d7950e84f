"""The KV service: ranges, puts, deletions, transactions and compactions.

All complete KV calls in one chunk from a connection arrive together.  Their writes are checked and
become one proposal with one reply.  Reads that the local state can answer are answered in the same
step.
Source: etcd server/etcdserver/api/v3rpc/key.go, quota.go; server/etcdserver/v3_server.go.
"""

from __future__ import annotations

from collections.abc import Callable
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
    TxnFacts,
    check_delete_range,
    check_put,
    check_range,
    check_txn_incrementally,
    cost_of_put,
)
from trioetcd.actors.mvcc.flat_txn import FlatTxn, check_flat_txn, decode_txn, run_flat_txn
from trioetcd.actors.mvcc.incremental_txn import Cursor, TxnCursor, apply_txn
from trioetcd.actors.mvcc.put_runs import SHORTEST_RUN
from trioetcd.actors.mvcc.ranges import SLICE_KEYS
from trioetcd.actors.mvcc.step_limits import NeedsIncrementalRun, Slices
from trioetcd.actors.mvcc.store import Store
from trioetcd.actors.raft.status import RaftStatus
from trioetcd.server.api.observe.request_times import RANGE, READ_ONLY_TXN, ReadIndexWait
from trioetcd.server.api.observe.slow_requests import SlowRequestLog
from trioetcd.server.api.pipeline.call_filter import CallFilter
from trioetcd.server.api.pipeline.header import HeaderWriter
from trioetcd.server.api.pipeline.permissions import NotYetApplied, Permissions
from trioetcd.server.api.pipeline.proposals import (
    DEFAULT_MAX_REQUEST_BYTES,
    PendingProposals,
    Proposals,
    refuse_all,
)
from trioetcd.server.api.pipeline.quota import Quota
from trioetcd.server.api.pipeline.reads import Reads
from trioetcd.server.api.pipeline.request_parser import parse, parse_flat
from trioetcd.server.api.pipeline.sliced_work import in_turns
from trioetcd.server.api.services.range_stream import RangeStream
from trioetcd.server.api.services.usual_requests import (
    cost_of_leading_puts,
    cost_of_usual_put,
    key_of_usual_range,
)
from trioetcd.wire.errors import EtcdError, NoSpace, RequestTooLarge, TooManyRequests
from trioetcd.wire.grpc.server.service import Registry, Rest, UnaryCall, finish
from trioetcd.wire.pb import etcdserverpb

PUT, DELETE, TXN = tag_of("put"), tag_of("delete_range"), tag_of("txn")
PUT_PATH, RANGE_PATH = "/etcdserverpb.KV/Put", "/etcdserverpb.KV/Range"
MOST_HELD = 1024  # calls with a token that the local log does not have yet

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
        gate: CallFilter,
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
        self._gate = gate
        self._permissions = permissions
        self._slow = slow
        self._times = proposals.times
        self._now = trio.lowlevel.current_clock().current_time
        self._checked_txns = checked_txns
        self._auth = permissions.auth
        self._max_txn_ops = max_txn_ops
        self._range_stream = RangeStream(store, reads, headers.write, permissions, chunk_bytes)
        self._pending = PendingProposals(proposals, headers.write, slow)
        self._take: dict[str, Callable[[UnaryCall, _Batch], None]] = {
            RANGE_PATH: self._range,
            PUT_PATH: self._put,
            "/etcdserverpb.KV/DeleteRange": self._delete_range,
            "/etcdserverpb.KV/Txn": self._txn,
        }
        # With authentication on, each call is checked.
        self._take_checked = self._take | {RANGE_PATH: self._any_range}
        self._held = 0
        self._nursery: trio.Nursery | None = None  # while it runs

    def register(self, registry: Registry) -> None:
        registry.batch(self, *self._take)
        registry.unary("/etcdserverpb.KV/Compact", self.compact)
        registry.stream("/etcdserverpb.KV/RangeStream", self._range_stream.serve, "server_stream")

    @property
    def pending(self) -> int:
        """Number of proposals that wait for their results."""
        return len(self._pending)

    # -- One chunk's calls

    def submit(self, calls: list[UnaryCall]) -> Rest | None:
        """`BatchHandler.submit`."""
        checked = self._auth.enabled
        batch, began = _Batch(checked), self._now()
        take = self._take_checked if checked else self._take
        is_open = self._gate.is_open
        if len(calls) >= SHORTEST_RUN and is_open and not checked:
            self._take_leading_puts(calls, batch)
        for call in calls[len(batch.entries) :]:
            try:
                if not is_open:
                    self._gate.check(call)
                take[call.method.path](call, batch)
            except NoSpace as refusal:
                self._quota.when_alarmed(partial(call.refuse, refusal))
            except EtcdError as refusal:
                call.refuse(refusal)
            except NotYetApplied as early:
                self._hold(call, early.index)
        if batch.key_reads:
            mean = (self._now() - began) / len(calls)
            self._times.note_reads(RANGE, 0.0, mean, True, batch.key_reads)
        if batch.unchecked:
            return partial(self._check_on, batch)
        return self._hand_in(batch)

    def _hand_in(self, batch: _Batch) -> Rest | None:
        if batch.waiting_reads:
            self._ask_for_currency(batch.waiting_reads)
        if batch.entries:
            return self._pending.add(batch.entries, batch.proposers)
        return None

    async def _check_on(self, batch: _Batch) -> None:
        """Submit the checked calls, then check and submit each long transaction.

        The connection waits meanwhile, so that each client has at most one chunk of them checked.
        """
        await finish(self._hand_in(batch))
        for call, request, work in batch.unchecked:
            last = _Batch(self._auth.enabled)
            try:
                self._take_txn(call, request, await in_turns(work), last)
            except EtcdError as refusal:
                call.refuse(refusal)
            except NotYetApplied as early:
                self._hold(call, early.index)
            await finish(self._hand_in(last))

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Answer proposals that time out, and retry calls that wait for their token."""
        async with trio.open_nursery() as self._nursery:
            task_status.started()
            await self._pending.run()

    def give_up(self) -> None:
        """Refuse all open proposals, because this member will not learn their results."""
        self._pending.give_up()

    def _hold(self, call: UnaryCall, index: int) -> None:
        """Submit a call again once the log has been applied as far as its token needs."""
        if self._nursery is None or self._held >= MOST_HELD:
            call.refuse(TooManyRequests())
            return
        self._held += 1
        self._nursery.start_soon(self._take_again, call, index)

    async def _take_again(self, call: UnaryCall, index: int) -> None:
        try:
            await self._permissions.reached(index)
            await finish(self.submit([call]))
        except EtcdError as refusal:
            call.refuse(refusal)
        finally:
            self._held -= 1

    # -- Writes

    def _put(self, call: UnaryCall, batch: _Batch) -> None:
        cost = cost_of_usual_put(call.payload)
        if cost is None:
            request = parse_flat(etcdserverpb.PutRequest, call)
            check_put(request)
            cost = cost_of_put(request)
        self._propose(PUT, call, cost, batch)

    def _take_leading_puts(self, calls: list[UnaryCall], batch: _Batch) -> None:
        """Do as `_put` for the plain puts with which the calls begin, unless one is refused."""
        payloads = [call.payload if call.method.path == PUT_PATH else b"" for call in calls]
        count, cost = cost_of_leading_puts(payloads)
        if count:
            with suppress(RequestTooLarge, NoSpace):
                entries = self._proposals.anonymous_entries(PUT, payloads[:count])
                self._quota.take(cost)
                batch.entries, batch.proposers = entries, calls[:count]

    def _delete_range(self, call: UnaryCall, batch: _Batch) -> None:
        check_delete_range(parse_flat(etcdserverpb.DeleteRangeRequest, call))
        self._propose(DELETE, call, 0, batch)

    def _propose(self, tag: bytes, call: UnaryCall, cost: int, batch: _Batch) -> None:
        """Add the entry of a checked write; `cost` is 0 if it does not grow the database."""
        who = self._permissions.identify(call.context) if batch.checked else ANONYMOUS
        entry = self._proposals.entry(tag, call.payload, who)
        if cost:
            self._quota.take(cost)
        batch.entries.append(entry)
        batch.proposers.append(call)

    def _txn(self, call: UnaryCall, batch: _Batch) -> None:
        flat = decode_txn(call.payload)
        facts = flat and check_flat_txn(flat, self._max_txn_ops)
        if flat and facts:
            cost, is_read_only, is_serializable = facts
            if is_read_only:
                read = _Read(call, lambda: self._answer_flat_txn(call, flat))
                self._now_or_later(read, is_serializable, batch)
            else:
                self._propose(TXN, call, cost, batch)
                # A leader will apply this very object.
                if self._status.leading_term and not batch.checked:
                    self._checked_txns.keep(batch.entries[-1], flat)
            return
        request = parse(etcdserverpb.TxnRequest, call)
        work = check_txn_incrementally(request, self._max_txn_ops)
        try:
            next(work)
        except StopIteration as end:
            self._take_txn(call, request, end.value, batch)
        else:
            batch.unchecked.append((call, request, work))

    def _take_txn(
        self, call: UnaryCall, request: etcdserverpb.TxnRequest, facts: TxnFacts, batch: _Batch
    ) -> None:
        cost, is_read_only, is_serializable = facts
        if is_read_only:
            read = _Read(call, lambda: self._answer_txn(call, request))
            self._now_or_later(read, is_serializable, batch)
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
        who = ANONYMOUS
        if self._auth.enabled:
            who = self._permissions.identify(call.context)
            self._permissions.checks.txn(who, request)
        store = self._store
        try:
            if not store.has_unpublished:
                revision, body = apply_txn(store, request)
                call.reply(self._header(revision) + body)
                return None
        except NeedsIncrementalRun:
            pass
        return who, TxnCursor(store, request)

    # -- Reads

    def _range(self, call: UnaryCall, batch: _Batch) -> None:
        key, store = key_of_usual_range(call.payload), self._store
        if not key:
            self._any_range(call, batch)
        elif self._status.reads_open and not store.has_unpublished:
            # A read of one key, the most common request.
            call.reply(self._header(store.revision) + store.read_key(key))
            batch.key_reads += 1
        else:
            self._now_or_later(_Read(call, partial(self._answer_key, call, key)), False, batch)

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
        self._now_or_later(read, request.serializable, batch)

    def _now_or_later(self, read: _Read, serializable: bool, batch: _Batch) -> None:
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
        who = ANONYMOUS
        if self._auth.enabled:
            who = self._permissions.identify(call.context)
            self._permissions.checks.range(who, request)
        immediate_keys = -1 if call.connection.is_backlogged else SLICE_KEYS
        cursor = self._store.cursor(request, immediate_keys)
        if not cursor.is_complete:
            return who, cursor
        call.reply_in_pieces(cursor.pieces(self._header(cursor.current)))
        return None

    def _finish_range(
        self, who: Identity, note: Callable[[bool], None], call: UnaryCall, cursor: Cursor
    ) -> None:
        """Answer a long range, unless the user's permissions changed while it was read."""
        try:
            self._permissions.still(who)
        except EtcdError as refusal:
            note(False)
            call.refuse(refusal)
        else:
            note(True)
            call.reply_in_pieces(cursor.pieces(self._header(cursor.current)))

    def _ask_for_currency(self, waiting: list[_Read]) -> None:
        """Ask for one read index for all reads of the chunk, and answer them once it is applied."""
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
                    self._hold(read.call, early.index)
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

    __slots__ = ("checked", "entries", "key_reads", "proposers", "unchecked", "waiting_reads")

    def __init__(self, checked: bool) -> None:
        """`checked`: authentication is on, so each call needs a permission check."""
        self.checked = checked
        self.entries: list[bytes] = []
        self.proposers: list[UnaryCall] = []
        self.key_reads = 0  # answered at once
        self.waiting_reads: list[_Read] = []
        self.unchecked: list[tuple[UnaryCall, etcdserverpb.TxnRequest, Slices[TxnFacts]]] = []


class _Read(NamedTuple):
    """A read, which may have to wait until the local state is current."""

    call: UnaryCall
    answer: Callable[[], _LongRead | None]  # None: it has responded
