"""A write does not overtake a request for a watch that was sent before it on its connection."""

import json
from base64 import b64encode

import pytest
import trio
import trio.testing

from tests.actors.watch.member import PROGRESS, create
from tests.actors.watch.world import World, shown
from tests.seams import open_node
from tests.server.api.authentic import enable, log_in
from tests.server.api.gateway.gateways import gateway_of
from tests.server.node.caller import Caller
from tests.wire.hostile.peer import attacked, block, data, message, raw, request_fields
from trioetcd.actors.kernel import InlineExecutor
from trioetcd.actors.watch.hub import FromArrival
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.embedded_node import serve_locally
from trioetcd.wire.grpc.framing import MessageReader
from trioetcd.wire.pb import etcdserverpb as pb

WATCH = "/etcdserverpb.Watch/Watch"
REQUEST = pb.WatchRequest(create_request=create(b"a")).SerializeToString()
WRITES = {
    "Put": (pb.PutRequest(key=b"a", value=b"v"), "+a=v@3"),
    "DeleteRange": (pb.DeleteRangeRequest(key=b"a"), "-a@3"),
    "Txn": (pb.TxnRequest(success=[{"request_put": {"key": b"a", "value": b"v"}}]), "+a=v@3"),
}


def opening(stream: int, fields: list[tuple[bytes, bytes]]) -> bytes:
    return raw(1, 4, stream, block(fields))  # HEADERS with END_HEADERS


def lines(body: bytes) -> list[str]:
    return [shown(pb.WatchResponse.FromString(one)) for one in MessageReader(1 << 20).feed(body)]


@pytest.mark.parametrize(
    ("method", "kind"),
    [
        *((method, "new stream") for method in WRITES),
        *(("Put", kind) for kind in ("open stream", "observed", "authenticated", "many watches")),
    ],
)
async def test_a_write_in_the_same_chunk_is_delivered(method: str, kind: str, autojump_clock):
    settings = NodeSettings(bcrypt_cost=4, extensive_metrics=kind == "observed")
    write, event = WRITES[method]
    count = 300 if kind == "many watches" else 1  # more than one batch of the hub
    async with open_node(settings, password_worker=InlineExecutor()) as node:
        await Caller(node).put(b"a")
        token = []
        if kind == "authenticated":
            await enable(Caller(node))
            token = [(b"token", (await log_in(node, "alice")).metadata["token"][0])]
        async with attacked(node) as peer:
            await peer.hello()
            frames = [
                opening(1, request_fields(WATCH, *token)),
                data(1, message(REQUEST) * count, end=False),
                opening(3, request_fields(f"/etcdserverpb.KV/{method}", *token)),
                data(3, message(write.SerializeToString())),
            ]
            if kind == "open stream":
                await peer.send(frames.pop(0))
                await trio.testing.wait_all_tasks_blocked()
            await peer.send(*frames)
            await peer.until(lambda: len(lines(peer.bodies(1))) == 2 * count)
    assert set(lines(peer.bodies(1))) == {
        line for one in range(count) for line in (f"2 #{one} created", f"3 #{one} {event}")
    }


async def test_a_write_that_was_answered_before_the_request_is_not_delivered(autojump_clock):
    async with open_node() as node, attacked(node) as peer:
        await peer.hello()
        await peer.send(opening(1, request_fields(WATCH)))
        await peer.settled()
        await Caller(node).put(b"a")
        await peer.send(data(1, message(REQUEST), end=False))
        await peer.settled()
    assert lines(peer.bodies(1)) == ["2 #0 created"]


async def test_the_gateway_keeps_the_order_of_an_http2_connection(autojump_clock):
    def post(stream: int, path: str, body: object) -> bytes:
        return opening(stream, request_fields(path)[:4]) + data(stream, json.dumps(body).encode())

    key = {"key": b64encode(b"a").decode()}
    padded = {"create_request": key, "ignored": [0] * 3000}  # it is converted in turns
    async with (
        open_node() as node,
        attacked(node, http_handler=gateway_of(node.registry).handle) as peer,
    ):
        await peer.hello()
        await peer.send(post(1, "/v3/watch", padded), post(3, "/v3/kv/put", key))
        await peer.until(lambda: peer.bodies(1).count(b"\n") == 2)
    created, changed = (json.loads(line)["result"] for line in peer.bodies(1).splitlines())
    assert created["header"]["revision"] == "1"
    assert changed["events"][0]["kv"]["mod_revision"] == "2"


async def test_the_local_channel_keeps_the_order(autojump_clock):
    async with open_node() as node, serve_locally(node) as connection:
        await connection.settled.wait()
        async with connection.stream(WATCH, ()) as stream:
            stream.send_nowait(REQUEST)
            put = WRITES["Put"][0].SerializeToString()
            connection.add("/etcdserverpb.KV/Put", put, (), lambda _: None)
            connection.submit()
            with trio.fail_after(10):
                responses = [pb.WatchResponse.FromString(await stream.receive()) for _ in range(2)]
    assert list(map(shown, responses)) == ["1 #0 created", "2 #0 +a=v@2"]


def test_a_progress_request_is_answered_after_the_changes_since_the_arrival():
    world = World()
    stream = world.client()
    world.put(b"a", b"b")
    world.watches.serve([(stream, FromArrival(create(b"a"), 1)), (stream, PROGRESS)], 0.0)
    assert world.lines(stream) == ["1 #0 created", "3 #0 +a=v@2", "3 #-1"]


def test_a_watch_whose_arrival_was_compacted_begins_at_the_present():
    world = World()
    stream = world.client()
    world.compact(world.put(b"a", b"a"))
    world.watches.serve([(stream, FromArrival(create(b"a"), 1))], 0.0)
    assert world.lines(stream) == ["3 #0 created"]
