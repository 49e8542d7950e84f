"""The audit log says which branch of each transaction has run."""

import json
from itertools import product

import pytest

from trioetcd import NodeSettings, open_node
from trioetcd.server.api.observe.txn_branches import MAX_PARSED_BYTES
from trioetcd.wire.errors import LeaseNotFound
from trioetcd.wire.pb import etcdserverpb

TXN = "/etcdserverpb.KV/Txn"
READS = [{"request_range": {"key": b"a"}}] * 3


def txn(succeeds: bool, *operations: dict) -> etcdserverpb.TxnRequest:
    compare = etcdserverpb.Compare(key=b"absent", version=0 if succeeds else 1)
    return etcdserverpb.TxnRequest(compare=[compare], success=operations, failure=operations)


@pytest.mark.quick(1)
@pytest.mark.parametrize("writes", [[], [{"request_put": {"key": b"b"}}]])
@pytest.mark.parametrize("size", [1, 100_000, MAX_PARSED_BYTES // 2])
async def test_a_line_names_the_branches_that_ran(size, writes, tmp_path):
    path, cases = tmp_path / "audit.log", list(product([False, True], repeat=2))
    async with open_node(NodeSettings(audit_log=path)) as node, node.client() as client:
        await client.put("a", bytes(size))
        for outer, inner in cases:
            request = txn(outer, *READS, *writes, {"request_txn": txn(inner)})
            await client.call(TXN, request, etcdserverpb.TxnResponse)
        request = txn(True, {"request_put": {"key": b"b", "lease": 7}})
        with pytest.raises(LeaseNotFound):
            await client.call(TXN, request, etcdserverpb.TxnResponse)
    put, *lines, refused = map(json.loads, path.read_text().splitlines())
    assert "succeeded" not in put | refused
    is_parsed = len(READS) * size < MAX_PARSED_BYTES
    for (outer, inner), line in zip(cases, lines, strict=True):
        taken, other = ("success", "failure") if outer else ("failure", "success")
        assert line["succeeded"] is outer
        assert line[taken][-1].get("succeeded") is (inner if is_parsed else None)
        assert "succeeded" not in line[other][-1]
