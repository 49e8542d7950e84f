"""The KV service: ranges, puts, deletions, transactions and compactions.

The dispatcher runs the handlers in batches.  Writes are validated and added to the next proposal.
Reads that the local state can serve are answered in the same step.

A read takes the first of three ways that fits it:

1. `_answer_key` reads a single key without a cursor.
2. `_answer_range` and `_answer_txn` respond at once if the read is *short*: it fits into one step.
3. Otherwise they return a cursor, which `Reads` continues in the client's turns.

Even a small read may take the third way while a long write is half applied
(`Store.has_unpublished`), or while `Batch.is_spent`.  `_timed` sets that flag anew for each read:
the batch has used up its time, or the call was admitted as a long one.  `_answer_key` also sets it
when a large value meets a full backlog, so that the next keys are not read only to be dropped.

A response that may be large needs `admit`, which reserves space in the connection's backlog.  That
has one account for `short` responses, and one for `long` ones.  If `admit` returns False, the
handler returns without a response, and runs again when the client has read enough.
`call.account` is then the one that has admitted it.  After any wait, the dispatcher resumes a call
at `call.next_step`, or else at the start of the method's handler.

A write has two measures.  Its *growth*, the third argument of `propose`, is what it takes of the
storage quota; a deletion has none.  Its *cost* is its work, which limits the writes in flight.
`propose` adds the cost that the request shows to `batch.cost`, and handlers add that of its ranges.
Source: etcd server/etcdserver/api/v3rpc/key.go, quota.go; server/etcdserver/v3_server.go.
"""

from collections.abc import Callable
from functools import partial
from itertools import groupby

import trio

from trioetcd.actors.apply.applier import CheckedTxns
from trioetcd.actors.apply.operation import tag_of
from trioetcd.actors.auth.tokens import Principal
from trioetcd.actors.mvcc.checks import (
    DEFAULT_MAX_TXN_OPS,
    KEY_BYTES,
    TxnFacts,
    check_delete_range,
    check_put,
    check_range,
    check_txn_incrementally,
    cost_of_put,
    has_filters,
)
from trioetcd.actors.mvcc.plain_put import find_put
from trioetcd.actors.mvcc.ranges import SLICE_KEYS, RangePlan, Reading
from trioetcd.actors.mvcc.step_limits import NeedsIncrementalRun, Slices
from trioetcd.actors.mvcc.store import Store
from trioetcd.actors.mvcc.txn import run_txn
from trioetcd.actors.mvcc.txn_cursor import Cursor, TxnCursor
from trioetcd.actors.mvcc.txn_request import Txn, decode_txn, txn_of
from trioetcd.actors.raft.status import RaftStatus
from trioetcd.server.api.observe.request_times import RANGE, READ_ONLY_TXN
from trioetcd.server.api.pipeline.dispatcher import Batch, Handler, ProposalsDispatcher
from trioetcd.server.api.pipeline.header import HeaderWriter
from trioetcd.server.api.pipeline.permissions import Permissions
from trioetcd.server.api.pipeline.proposals import (
    DEFAULT_MAX_REQUEST_BYTES,
    Proposals,
)
from trioetcd.server.api.pipeline.reads import LONG_READS, Reads
from trioetcd.server.api.pipeline.request_parser import parse, parse_flat
from trioetcd.server.api.pipeline.response_sizes import SMALL_BYTES, size_of, size_of_long_read
from trioetcd.server.api.pipeline.sliced_work import in_turns
from trioetcd.server.api.pipeline.write_costs import estimate
from trioetcd.server.api.services.range_stream import RangeStream
from trioetcd.wire.back_pressure.backlog import VALUE_BYTES
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.server.service import Registry, UnaryCall
from trioetcd.wire.pb import etcdserverpb

PUT, DELETE, TXN = tag_of("put"), tag_of("delete_range"), tag_of("txn")

_ONE_ROW = b"\x18\x01"  # RangeRequest.limit (field 3) = 1
_SERIALIZABLE = b"\x38\x01"  # RangeRequest.serializable (field 7) = true
# The fields that may follow the key of a plain get, and whether they make it serializable.
_GET_OPTIONS = {b"": False, _ONE_ROW: False, _SERIALIZABLE: True, _ONE_ROW + _SERIALIZABLE: True}

_RangeRequest = etcdserverpb.RangeRequest
_TxnRequest = etcdserverpb.TxnRequest
type _LongTxn = tuple[UnaryCall, Txn, TxnFacts, Slices[None]]  # with the rest of its validation
type _LongRead = tuple[Cursor, int]  # with the number of values that it may return


class KVService:
    def __init__(
        self,
        dispatcher: ProposalsDispatcher,
        store: Store,
        proposals: Proposals,
        reads: Reads,
        headers: HeaderWriter,
        status: RaftStatus,
        permissions: Permissions,
        checked_txns: CheckedTxns,
        *,
        max_txn_ops: int = DEFAULT_MAX_TXN_OPS,
        chunk_bytes: int = DEFAULT_MAX_REQUEST_BYTES,
    ) -> None:
        """`chunk_bytes`: approximate size of RangeStream's chunks; in etcd, the request limit."""
        self._dispatcher = dispatcher
        self._store = store
        self._proposals = proposals
        self._reads = reads
        self._header = headers.write
        self._status = status
        self._permissions = permissions
        self._times = proposals.times
        self._now = trio.lowlevel.current_clock().current_time
        self._checked_txns = checked_txns
        self._auth = permissions.auth
        self._max_txn_ops = max_txn_ops
        self._range_stream = RangeStream(store, reads, headers.write, permissions, chunk_bytes)

    def register(self, registry: Registry) -> None:
        dispatcher = self._dispatcher
        dispatcher.register(registry, "/etcdserverpb.KV/Range", self._range)
        dispatcher.register(registry, "/etcdserverpb.KV/Put", self._put)
        dispatcher.register(registry, "/etcdserverpb.KV/DeleteRange", self._delete_range)
        dispatcher.register(registry, "/etcdserverpb.KV/Txn", self._txn)
        registry.unary("/etcdserverpb.KV/Compact", self.compact)
        registry.stream("/etcdserverpb.KV/RangeStream", self._range_stream.serve, "server_stream")

    # -- Writes

    def _put(self, call: UnaryCall, batch: Batch) -> None:
        cost = cost_of_plain_put(call.payload)
        if cost is None:
            request = parse_flat(etcdserverpb.PutRequest, call)
            check_put(request)
            cost = cost_of_put(request)
            if request.prev_kv and not self._dispatcher.admit(call, VALUE_BYTES):
                return
        self._dispatcher.propose(PUT, call.payload, cost, call, batch)

    def _delete_range(self, call: UnaryCall, batch: Batch) -> None:
        request = parse_flat(etcdserverpb.DeleteRangeRequest, call)
        check_delete_range(request)
        cost, values = 0, int(request.prev_kv)
        if request.range_end:
            cost, values = estimate(self._store.index, [request])
        if not values or self._dispatcher.admit(call, size_of(values)):
            self._dispatcher.propose(DELETE, call.payload, 0, call, batch)
            batch.cost += cost  # the work of finding and deleting the range's keys

    # -- Transactions

    def _txn(self, call: UnaryCall, batch: Batch) -> None:
        txn = decode_txn(call.payload) or txn_of(parse(_TxnRequest, call))
        facts = TxnFacts()
        work = check_txn_incrementally(txn, self._max_txn_ops, facts)
        for _ in work:  # it has paused, so the transaction is long; the step's end collects those
            batch.gather(self._validate_later, (call, txn, facts, work))
            return
        self._accept_txn(txn, facts, call, batch)

    def _validate_later(self, txns: list[_LongTxn]) -> None:
        for _, group in groupby(txns, lambda txn: txn[0].connection):
            own = list(group)
            self._dispatcher.later([call for call, *_ in own], partial(self._validate, own))

    async def _validate(self, txns: list[_LongTxn]) -> None:
        """Validate a connection's long transactions in slices, one after the other."""
        for call, txn, facts, work in txns:
            try:
                if not call.closed:
                    await in_turns(work, self._reads.clients.of(call.context), "calls")
                    call.next_step = partial(self._accept_txn, txn, facts)
            except EtcdError as refusal:
                call.refuse(refusal)

    def _accept_txn(self, txn: Txn, facts: TxnFacts, call: UnaryCall, batch: Batch) -> None:
        if facts.is_read_only:
            answer = partial(self._timed, READ_ONLY_TXN, self._answer_txn, (txn, facts))
            self._dispatcher.read(answer, facts.is_serializable, call, batch)
            return
        cost, values = estimate(self._store.index, facts.intervals) if facts.intervals else (0, 0)
        values += facts.values
        if values and not self._dispatcher.admit(call, size_of(values)):
            return
        self._dispatcher.propose(TXN, call.payload, facts.cost, call, batch)
        batch.cost += cost + KEY_BYTES * (len(facts.read_keys) + facts.deletions)
        if self._status.leading_term:  # a leader applies this very entry, and need not decode it
            self._checked_txns.keep(batch.entries[-1], txn)

    def _answer_txn(
        self, checked: tuple[Txn, TxnFacts], call: UnaryCall, batch: Batch
    ) -> _LongRead | None:
        """Answer a transaction that only reads, unless it is long."""
        (txn, facts), store = checked, self._store
        if batch.auth_enabled:
            user, require_read = batch.user(call), self._auth.require_read
            for key in facts.read_keys:
                require_read(user, key)
            for interval in facts.intervals:
                require_read(user, interval.key, interval.range_end)
        if not (store.has_unpublished or batch.is_spent):
            try:
                revision, body = store.in_one_step(run_txn(store, txn))
            except NeedsIncrementalRun:
                pass
            else:
                call.reply(self._header(revision) + body)
                return None
        cursor = TxnCursor(store, txn)
        _, values_in_ranges = estimate(store.index, facts.intervals)
        return cursor, facts.values + values_in_ranges

    # -- Ranges

    def _range(self, call: UnaryCall, batch: Batch) -> None:
        key, serializable = decode_plain_get(call.payload) or (b"", False)
        if not key:
            answer, serializable = self._parse_range(call)
            self._dispatcher.read(answer, serializable, call, batch)
        elif serializable or self._status.reads_open:
            self._answer_key(key, 0, call, batch)
        else:
            self._dispatcher.read(partial(self._answer_key, key, 0), False, call, batch)

    def _parse_range(self, call: UnaryCall) -> tuple[Handler, bool]:
        """Return the handler that answers a range, and whether the range is serializable."""
        request = parse_flat(_RangeRequest, call)
        check_range(request)
        if not (
            request.range_end or request.keys_only or request.count_only or has_filters(request)
        ):
            # One key needs no cursor: limits and sorting change nothing.
            return partial(self._answer_key, request.key, request.revision), request.serializable
        answer = partial(self._timed, RANGE, self._answer_range, RangePlan(request))
        return answer, request.serializable

    def _answer_key(self, key: bytes, revision: int, call: UnaryCall, batch: Batch) -> None:
        """Answer a read of one key at `revision`; 0 is the current one.

        A small value is sent even if the backlog is full.  What has to wait becomes a range.
        """
        store = self._store
        is_in_vain = batch.is_spent and call.connection.backlog.short.is_full
        if not (is_in_vain or store.has_unpublished):
            try:
                if batch.auth_enabled:
                    self._auth.require_read(batch.user(call), key)
                body = store.read_key_at(key, revision) if revision > 0 else store.read_key(key)
            except EtcdError:
                self._times.note_reads(RANGE, batch.waited, 0.0, False)
                raise
            if len(body) <= SMALL_BYTES or not call.connection.backlog.short.is_full:
                call.reply(self._header(store.revision) + body)
                batch.short_ranges += 1
                return
            # The value is too large for the full backlog, and the next ones would be read in vain.
            batch.is_spent = True
        plan = RangePlan(_RangeRequest(key=key, revision=revision))
        self._timed(RANGE, self._answer_range, plan, call, batch)

    def _answer_range(self, plan: RangePlan, call: UnaryCall, batch: Batch) -> _LongRead | None:
        """Answer a range, unless it is long."""
        if batch.auth_enabled:
            self._permissions.checks.range(batch.user(call), plan.request)
        reading = Reading.IN_STEPS if batch.is_spent else Reading.AT_ONCE_IF_SHORT
        cursor = self._store.cursor(plan, reading, SLICE_KEYS)
        if not cursor.is_complete:
            if self._reads.open_lists >= LONG_READS:  # it may wait long, so it must hold no rows
                cursor.close()
                cursor = self._store.cursor(plan, Reading.IN_STEPS)
            return cursor, min(cursor.size, plan.limit)
        batch.sent_bytes += self._send_range(call, cursor)
        return None

    def _timed[R](
        self,
        kind: str,
        answer: Callable[[R, UnaryCall, Batch], _LongRead | None],
        request: R,
        call: UnaryCall,
        batch: Batch,
    ) -> None:
        """Run and time a read.  If `answer` returns a cursor, `Reads` continues it in slices.

        It may wait for the backlog twice: before it reads, if the short account is full, and when
        it has turned out to be long, for space for all of its values.  A count waits for neither.
        """
        backlog = call.connection.backlog
        is_long = call.account is backlog.long  # it was admitted as a list, which takes turns
        is_count = isinstance(request, RangePlan) and request.count_only  # returns little
        must_wait = backlog.short.is_full and not (is_long or is_count)
        if must_wait and not self._dispatcher.admit(call, VALUE_BYTES):
            return
        began = self._now()
        batch.is_spent = is_long or began > batch.reads_until
        try:
            long_read = answer(request, call, batch)
        except EtcdError:
            self._note_read(kind, batch.waited, began, False)
            raise
        if long_read is None:
            if kind == RANGE:
                batch.short_ranges += 1
            else:
                self._note_read(kind, batch.waited, began, True)
            return
        note = partial(self._note_read, kind, batch.waited, began)
        cursor, values = long_read
        finish = partial(self._finish_range, batch.user(call), note)
        if is_count or self._dispatcher.admit(call, size_of_long_read(values)):
            self._reads.read(cursor, call, finish)
        else:
            cursor.close()  # a call that waits for its client pins no revision

    def _note_read(self, kind: str, waited: float, began: float, success: bool) -> None:
        self._times.note_reads(kind, waited, self._now() - began, success)

    def _finish_range(
        self, user: Principal, note: Callable[[bool], None], call: UnaryCall, cursor: Cursor
    ) -> None:
        """Answer a long range, unless the user's permissions changed while it was read."""
        try:
            self._permissions.recheck(user)
        except EtcdError as refusal:
            note(False)
            call.refuse(refusal)
            return
        note(True)
        size = self._send_range(call, cursor)
        self._reads.clients.of_user(user.username, call.context, self._now()).bytes += size

    def _send_range(self, call: UnaryCall, cursor: Cursor) -> int:
        """Respond with a complete cursor; return the response's length."""
        pieces = cursor.pieces(self._header(cursor.current))
        size = sum(map(len, pieces))
        call.reply_in_pieces(pieces)
        return size

    # -- Compaction

    async def compact(self, call: UnaryCall) -> bytes:
        request = parse(etcdserverpb.CompactionRequest, call)
        revision, body = await self._proposals.propose("compaction", call.payload, call.context)
        if request.physical:
            await self._reads.mvcc.wait_compacted(request.revision)
        return self._header(revision) + body


# Requests that are validated from their bytes; any other one gives None, and is parsed.
# Source: etcd api/etcdserverpb/rpc.proto.


def decode_plain_get(payload: bytes) -> tuple[bytes, bool] | None:
    """Return the key of a RangeRequest with `_GET_OPTIONS`, and whether it is serializable."""
    size = len(payload)
    if size < 3 or payload[0] != 0x0A:  # RangeRequest.key (field 1)
        return None
    end = 2 + payload[1]
    if not 2 < end < 130 or end > size:  # the key's length must have one byte
        return None
    serializable = _GET_OPTIONS.get(payload[end:])
    return None if serializable is None else (payload[2:end], serializable)


def cost_of_plain_put(payload: bytes) -> int | None:
    """Return `cost_of_put` of a PutRequest that has a key and a value, and perhaps a lease."""
    found = find_put(payload, 0, len(payload))
    if found is None:
        return None
    key_end, value_start, value_end, _ = found  # the key begins at 2, after its tag and length
    return KEY_BYTES + key_end - 2 + value_end - value_start
