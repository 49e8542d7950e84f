"""Calls by WebSocket: what the client says, what it hears, and the end."""

import json
from collections.abc import Callable

import pytest
import trio
from wsproto.events import CloseConnection

from tests.server.api.gateway.websocket_service import Service, connected, create, nth, result
from tests.wire.websockets import ENDED
from trioetcd.server.api.gateway.websocket_calls import MAX_PIECES, MAX_UNREAD
from trioetcd.wire.back_pressure.request_limits import (
    LARGE_BYTES,
    UPLOAD_WAIT_SECONDS,
    UPLOADED_BYTES,
)
from trioetcd.wire.http1.responses import STOP_SECONDS

STOPPED = {
    "grpc_code": 14,
    "http_code": 503,
    "message": "error reading from server: EOF",
    "http_status": "Service Unavailable",
    "code": 14,
}


@pytest.mark.parametrize(
    "messages",
    [
        [create(), create(), '{"progress_request":{}}'],
        [create() * 3],
        [f"{create()}\n{create()}", create()],
        ["", "\n", create(), " ", create() + create()],
        ['{"create_request":', '{"key":', '"YQ=="}', "}" + create(), create()],
    ],
)
async def test_documents_are_requests_however_they_are_cut(messages):
    async with connected(Service()) as client:
        await client.say(*messages)

        assert [await result(client) for _ in range(3)] == [nth(1), nth(2), nth(3)]


@pytest.mark.parametrize(
    ("message", "words"),
    [
        ("garbage", "invalid character 'g' looking for beginning of value"),
        ('{"create_request":{"key":"!!"}}', "illegal base64 data at input byte 0"),
        ('{"crea', "invalid character '\\n' in string literal"),
    ],
)
async def test_a_malformed_first_document_is_reported_and_closes_the_socket(message, words):
    async with connected(Service()) as client:
        await client.say(message)

        assert await result(client) == {"error": words, "code": 2, "message": words}
        assert await client.hear() == ENDED


async def test_after_a_malformed_document_nothing_is_read_and_the_watch_continues():
    async with connected(Service()) as client:
        await client.say(create(), "garbage", create())
        assert await result(client) == nth(1)
        await client.say(CloseConnection(code=1000))

        assert await client.hear() == ("close", 1000)


async def test_the_number_of_pieces_of_a_document_is_limited():
    async with connected(Service()) as client:
        await client.say(*["["] * (MAX_PIECES + 2))

        assert "too many messages" in (await result(client))["message"]


@pytest.mark.parametrize("has_begun", [False, True])
async def test_a_large_document_that_has_waited_too_long_is_refused(has_begun, autojump_clock):
    service = Service()
    async with connected(service) as client, trio.open_nursery() as nursery:
        if has_begun:
            await client.say(create())
            assert await result(client) == nth(1)
        with service.registry.uploads.holding(UPLOADED_BYTES):
            nursery.start_soon(client.say, create("YWFh" * LARGE_BYTES))
            assert "too many requests" in json.dumps(await result(client))
        assert trio.current_time() == UPLOAD_WAIT_SECONDS
        assert await client.hear() == ENDED


async def test_a_token_comes_among_the_protocols():
    service = Service()
    async with connected(service, Sec_WebSocket_Protocol="Bearer, abc.1") as client:
        await client.say(create())
        await result(client)
    assert service.contexts[0].metadata["authorization"] == (b"Bearer abc.1",)


@pytest.mark.parametrize("path", ["/v3beta/watch", "/v3/watch?method=GET"])
async def test_paths_are_those_of_posts(path):
    async with connected(Service(), path) as client:
        await client.say(create())
        assert await result(client) == nth(1)


async def test_a_unary_call_closes_the_socket_after_its_response():
    async with connected(Service(), "/v3/kv/range") as client:
        await client.say('{"key":"YQ=="}')

        assert await result(client) == {"count": "7"}
        assert await client.hear() == ENDED


async def test_an_unknown_path_is_not_found():
    async with connected(Service(), "/v3/nothing") as client:
        assert client.head.startswith(b"HTTP/1.1 404")


async def test_a_slow_client_holds_little_memory():
    service = Service()
    async with connected(service) as client:
        await client.say(create("bWFueQ=="))  # many
        await trio.testing.wait_all_tasks_blocked()
        held = service.sent
        await client.say(*[create()] * (2 * MAX_UNREAD))
        await trio.testing.wait_all_tasks_blocked()

        assert service.sent == held < 1 << 20


async def test_shutdown_is_reported_to_the_client(autojump_clock: trio.testing.MockClock):
    service = Service()
    async with connected(service) as client:
        await client.say(create())
        await result(client)
        service.draining.set()

        assert await result(client) == {"error": STOPPED}
        assert await client.hear() == ENDED
    assert trio.current_time() < STOP_SECONDS


@pytest.mark.parametrize("prepare", [lambda: [], lambda: [create("bWFueQ==")]])
async def test_a_server_that_stops_does_not_wait_for_clients(
    prepare: Callable[[], list[str]], autojump_clock: trio.testing.MockClock
):
    service = Service()
    async with connected(service) as client:
        await client.say(*prepare())
        await trio.testing.wait_all_tasks_blocked()
        service.draining.set()
        await trio.sleep(STOP_SECONDS + 0.01)

        while await client.hear() != ENDED:
            pass
        assert trio.current_time() < STOP_SECONDS + 1
