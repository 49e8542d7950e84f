"""Transactions that are decoded once, by the member that checks and applies them."""

import pytest

from trioetcd import open_node
from trioetcd.actors.apply.applier import MAX_CHECKED_TXN_BYTES, MAX_CHECKED_TXNS, CheckedTxns
from trioetcd.actors.mvcc.txn_request import Txn
from trioetcd.client.txn import get, put
from trioetcd.server.config.node_settings import NodeSettings

TXN: Txn = ([], [("request_put", b"k", b"v", 0, None)], [])


def test_a_transaction_belongs_to_one_entry_and_is_taken_once():
    txns, entry = CheckedTxns(), b"entry " * 3
    txns.keep(entry, TXN)
    assert txns.take(bytes(bytearray(entry))) is None  # as it comes from disk
    assert txns.take(entry) is TXN
    assert txns.take(entry) is None


def test_what_is_never_applied_here_takes_little_memory():
    txns = CheckedTxns()
    entries = [b"%d" % number for number in range(MAX_CHECKED_TXNS + 1)]
    for entry in entries:
        txns.keep(entry, TXN)
    assert txns.take(entries[0]) is None
    assert txns.take(entries[-1]) is TXN
    large = bytes(MAX_CHECKED_TXN_BYTES + 1)
    txns.keep(large, TXN)
    assert txns.take(large) is None


async def test_a_transaction_is_not_decoded_again_to_apply_it(monkeypatch: pytest.MonkeyPatch):
    async with open_node(NodeSettings()) as node, node.client() as client:
        monkeypatch.setattr("trioetcd.actors.apply.applier.decode_txn", None)
        done = await client.txn(then=[put("k", "v"), get("k")])
        assert done.results[1].items[0].value == b"v"
        assert (await client.get("k")).value == b"v"
