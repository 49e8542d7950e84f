"""Transactions of a few operations, and of very many, and ways to check and apply them."""

from trioetcd.actors.mvcc import txn_request
from trioetcd.actors.mvcc.checks import DEFAULT_MAX_TXN_OPS, TxnFacts, check_txn_incrementally
from trioetcd.actors.mvcc.step_limits import run_to_end
from trioetcd.actors.mvcc.store import Answer, Store
from trioetcd.actors.mvcc.txn import run_txn
from trioetcd.actors.mvcc.txn_cursor import TxnCursor
from trioetcd.actors.mvcc.txn_request import txn_of
from trioetcd.wire.pb import etcdserverpb

Delete, Put = etcdserverpb.DeleteRangeRequest, etcdserverpb.PutRequest
Range, Txn = etcdserverpb.RangeRequest, etcdserverpb.TxnRequest
type Request = Delete | Put | Range | Txn

FIELDS: dict[type, str] = {
    Delete: "request_delete_range",
    Put: "request_put",
    Range: "request_range",
    Txn: "request_txn",
}


def txn(success: list[Request], failure: list[Request] | None = None) -> Txn:
    return Txn(success=list(map(operation, success)), failure=list(map(operation, failure or [])))


def operation(request: Request) -> etcdserverpb.RequestOp:
    return etcdserverpb.RequestOp(**{FIELDS[type(request)]: request})


def wide(operations: list[Request], most: int = 100) -> Txn:
    """All of them, in as many transactions as it takes."""
    while len(operations) > most:
        parts = range(0, len(operations), most)
        operations = [txn(operations[start : start + most]) for start in parts]
    return txn(operations)


def deep(operations: list[Request]) -> Txn:
    """All of them below forty transactions, each of which has a put and a delete of its own."""
    request = wide(operations)
    for level in range(40):
        request = txn([Put(key=b"p%d" % level), Delete(key=b"d%d" % level), request])
    return request


def check_txn(request: Txn, max_ops: int = DEFAULT_MAX_TXN_OPS) -> TxnFacts:
    return facts_of(txn_of(request), max_ops)


def facts_of(decoded: txn_request.Txn, max_ops: int) -> TxnFacts:
    facts = TxnFacts()
    run_to_end(check_txn_incrementally(decoded, max_ops, facts))
    return facts


def apply_txn(store: Store, request: Txn) -> Answer:
    return store.in_one_step(run_txn(store, txn_of(request)))


def txn_cursor(store: Store, request: Txn) -> TxnCursor:
    return TxnCursor(store, txn_of(request))
