"""Large responses of a watch, which are converted to JSON as fast as their client reads."""

import json
from contextlib import asynccontextmanager

import pytest
import trio
from google.protobuf.json_format import MessageToJson, ParseDict

from tests.seams import open_node
from tests.server.api.gateway.gateways import gateway_of
from tests.server.node.caller import Caller
from trioetcd.server.api.gateway.json_messages import to_json
from trioetcd.server.api.gateway.responses import TOO_SLOW
from trioetcd.wire.http import HTTPRequest
from trioetcd.wire.pb import etcdserverpb as pb


class Reader:
    """Reads the response to the creation and one more piece, and the rest after `resume`."""

    def __init__(self) -> None:
        self.pieces = []
        self.resume = trio.Event()

    async def begin(self, status, headers) -> None:
        pass

    async def send(self, piece: bytes) -> None:
        self.pieces.append(piece)
        if len(self.pieces) > 1:
            await self.resume.wait()

    async def lines(self) -> list[bytes]:
        self.resume.set()
        await trio.sleep(1)
        return b"".join(self.pieces).splitlines()[1:]


@asynccontextmanager
async def deletion(keys: int, **options):
    """A member and its watcher, after the deletion of so many values of 10 kB."""
    async with open_node() as node, node.client() as client, trio.open_nursery() as nursery:
        for number in range(keys):
            await Caller(node).put(b"k%03d" % number, b"%010000d" % number)
        create = {"key": b"k", "range_end": b"l", "prev_kv": True, **options}
        body = MessageToJson(pb.WatchRequest(create_request=create)).encode()
        request, reader = HTTPRequest("POST", "/v3/watch", (), body), Reader()
        response = await gateway_of(node.registry).handle(request)
        nursery.start_soon(response.stream_body, reader)
        await trio.sleep(1)
        await client.delete_prefix("k")
        await trio.sleep(1)
        yield node, reader
        nursery.cancel_scope.cancel()


@pytest.mark.slow
@pytest.mark.parametrize("keys", [1, 8, 20, 300])
@pytest.mark.parametrize("options", [{}, {"watch_id": 7, "fragment": True}])
async def test_the_pieces_form_the_line_of_the_whole_response(keys, options, autojump_clock):
    async with deletion(keys, **options) as (node, reader):
        assert sum(map(len, reader.pieces)) < 250_000
        values = []
        for line in await reader.lines():
            response = ParseDict(json.loads(line)["result"], pb.WatchResponse())
            assert line == b'{"result":%b}' % to_json(response)
            values += [int(event.prev_kv.value[-5:]) for event in response.events]
        assert values == list(range(keys))
        assert node.registry.backlogs.held == 0


@pytest.mark.slow
async def test_an_error_within_a_response_has_a_line_of_its_own(autojump_clock):
    async with deletion(300) as (node, reader):
        node.registry.backlogs.limit = 1 << 20
        node.registry.backlogs.enforce(trio.current_time())
        cut, error = await reader.lines()
        with pytest.raises(json.JSONDecodeError):
            json.loads(cut)
        assert json.loads(error)["error"]["message"] == str(TOO_SLOW)
