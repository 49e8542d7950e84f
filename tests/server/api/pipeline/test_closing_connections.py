"""A write whose connection ends in the same read does not wait for the next write."""

from pathlib import Path

import pytest
from trio.testing import wait_all_tasks_blocked

from tests.seams import open_node
from tests.wire.hostile.peer import attacked, block, data, message, raw, request_fields
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.wire.pb import etcdserverpb

GOAWAY, PING_ON_A_STREAM = raw(7, 0, 0, bytes(8)), raw(6, 0, 1, bytes(8))


@pytest.mark.quick(2)
@pytest.mark.parametrize("count", [1, 600])  # in one step of the connection, or in several
@pytest.mark.parametrize("ending", [b"", GOAWAY, PING_ON_A_STREAM], ids=["eof", "goaway", "fault"])
async def test_a_write_is_proposed_at_once_or_never(count: int, ending: bytes, tmp_path: Path):
    head = block(request_fields("/etcdserverpb.KV/Put"))
    put = message(etcdserverpb.PutRequest(key=b"a").SerializeToString())
    calls = b"".join(raw(1, 4, n, head) + data(n, put) for n in range(1, 2 * count, 2))
    async with open_node(NodeSettings(data_dir=tmp_path / "n")) as node:
        async with attacked(node) as peer:
            await peer.hello()
            await peer.send(calls + ending)
            await peer.stream.send_eof()
            await wait_all_tasks_blocked()
        pending = node.parts.dispatcher.pending
        while len(pending):  # those that were proposed
            await wait_all_tasks_blocked()
        assert pending.writing == 0
