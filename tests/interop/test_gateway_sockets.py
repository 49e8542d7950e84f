"""WebSockets at the gateway, and how its streams end, beside real etcd."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import trio

from tests.interop.gateway_calls import ask, b64, comparable
from tests.interop.processes import Server, running
from tests.wire.websockets import ENDED, WebSocketClient

SECONDS = 30.0
KINDS = ("etcd-3.5.1", "trioetcd")


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Server]]:
    home: Path = tmp_path_factory.mktemp("sockets")
    with running(KINDS[0], home / "go") as go, running(KINDS[1], home / "ours") as ours:
        yield [go, ours]


def create(key: str, **more: object) -> str:
    return json.dumps({"create_request": {"key": b64(key), **more}})


async def connect(server: Server, path: str = "/v3/watch") -> WebSocketClient:
    client = WebSocketClient(await trio.open_tcp_stream("127.0.0.1", server.client_port))
    await client.open(path)
    return client


async def heard(client: WebSocketClient, count: int) -> list[Any]:
    """So many messages, without what two servers may differ in; or fewer, and the end."""
    found: list[Any] = []
    with trio.fail_after(SECONDS):
        while len(found) < count:
            kind, text = await client.hear()
            if (kind, text) == ENDED:
                return [*found, "ended"]
            assert isinstance(text, str)
            document = comparable(json.loads(text))
            if isinstance(document.get("error"), dict):
                document["error"].pop("code", None)  # which only later releases have
            found.append(document)
    return found


DIALOGUES: dict[str, tuple[list[str], int]] = {
    "one watch": ([create("a")], 1),
    "watches and progress, as Vitastor asks": (
        [create("v", watch_id=1, progress_notify=True), '{"progress_request":{}}'],
        2,
    ),
    "many in one message": ([create("a") + create("b") + "\n" + create("c")], 3),
    "one in many messages": (['{"create_request":', "{", "}}"], 1),
    "a number twice": ([create("a", watch_id="5"), create("a", watch_id="5")], 2),
    "cancelled": ([create("a", watch_id=5), '{"cancel_request":{"watch_id":"5"}}'], 2),
    "garbage": (["garbage"], 2),
    "an array": (["[]"], 2),
    "a number": (["5"], 2),
    "cut inside a name": (['{"create_requ', 'est":{}}'], 2),
    "a wrong field": (['{"create_request":5}'], 2),
    "a wrong key": (['{"create_request":{"key":"!!"}}'], 2),
    "an unknown field": (['{"create_request":{"nope":1}}'], 1),
    "garbage behind a watch": ([create("a", watch_id=3), "garbage", create("a")], 1),
}


@pytest.mark.parametrize(("said", "count"), DIALOGUES.values(), ids=DIALOGUES.keys())
async def test_the_same_words_get_the_same_answers(servers: list[Server], said, count):
    answers = []
    for server in servers:
        client = await connect(server)
        await client.say(*said)
        answers.append(await heard(client, count))
        await client.stream.aclose()
    assert answers[0] == answers[1]


async def test_events_and_renewals_come_as_from_etcd(servers: list[Server]):
    answers = []
    for server in servers:
        watch, renewal = await connect(server), await connect(server, "/v3/lease/keepalive")
        await watch.say(create("e"))
        found = await heard(watch, 1)
        ask(server, "/v3/kv/put", json.dumps({"key": b64("e"), "value": b64("1")}))
        found += await heard(watch, 1)
        lease = json.loads(ask(server, "/v3/lease/grant", '{"TTL":77}')[1])["ID"]
        for _ in range(2):
            await renewal.say(json.dumps({"ID": lease}))
            found += await heard(renewal, 1)
        answers.append(found)
        await watch.stream.aclose()
        await renewal.stream.aclose()
    assert answers[0] == answers[1]


async def post(server: Server, path: str, body: str) -> trio.SocketStream:
    stream = await trio.open_tcp_stream("127.0.0.1", server.client_port)
    head = f"POST {path} HTTP/1.1\r\nHost: h\r\nContent-Length: {len(body)}\r\n\r\n"
    await stream.send_all((head + body).encode())
    return stream


@pytest.mark.parametrize("kind", KINDS)
async def test_a_server_that_stops_ends_its_streams_well(kind, tmp_path: Path):
    """An error in a line and the last chunk; by WebSocket, the same error in a message."""
    with running(kind, tmp_path) as server:
        watch = await post(server, "/v3/watch", create("a"))
        head = b""
        while b"created" not in head:
            head += await watch.receive_some()
        silent = await post(server, "/v3/election/observe", f'{{"name":"{b64("nobody")}"}}')
        socket = await connect(server)
        await socket.say(create("a"))
        await heard(socket, 1)
        await trio.to_thread.run_sync(server.stop)
        with trio.fail_after(SECONDS):
            rest = b"".join([chunk async for chunk in watch])
            refusal = b"".join([chunk async for chunk in silent])
        last = await heard(socket, 2)

    assert rest.endswith(b"\r\n0\r\n\r\n")
    error = json.loads(rest.split(b"\r\n")[1])["error"]
    error.pop("code", None)
    assert error == {
        "grpc_code": 14,
        "http_code": 503,
        "message": "error reading from server: EOF",
        "http_status": "Service Unavailable",
    }
    assert refusal.startswith(b"HTTP/1.1 503 Service Unavailable")
    assert last == [{"error": error}, "ended"]
