"""How a stream ends at the gateway: in lines of JSON, whatever it ends with."""

import json
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
import trio
import trio.testing

from tests.server.api.gateway.gateways import gateway_of
from tests.wire.hostile.peer import EchoBatch
from trioetcd.wire.errors import PermissionDenied
from trioetcd.wire.grpc.server.message_calls import add_message_method
from trioetcd.wire.grpc.server.service import Registry, ServerStream, UnaryCall
from trioetcd.wire.http import HTTPRequest
from trioetcd.wire.pb import etcdserverpb

DENIED = {
    "grpc_code": 7,
    "http_code": 403,
    "message": PermissionDenied.text,
    "http_status": "Forbidden",
    "code": 7,
}
LATE = {"error": "context deadline exceeded", "code": 4, "message": "context deadline exceeded"}


class Page:
    """What is sent to the client."""

    status = 0
    body = b""

    async def begin(self, status: int, headers: list[tuple[bytes, bytes]]) -> None:
        self.status = status

    async def send(self, piece: bytes) -> None:
        self.body += piece


async def answer(
    handler: Callable[[ServerStream], Awaitable[None]], limit: bytes = b""
) -> tuple[int, list[Any]]:
    registry, page = Registry(), Page()
    registry.stream("/etcdserverpb.Maintenance/Snapshot", handler, "server_stream")
    headers = ((b"grpc-timeout", limit),)
    request = HTTPRequest("POST", "/v3/maintenance/snapshot", headers, b"{}")
    response = await gateway_of(registry).handle(request)
    assert response.stream_body is not None
    await response.stream_body(page)
    return page.status, [json.loads(line) for line in page.body.splitlines()]


async def refuse(stream: ServerStream) -> None:
    raise PermissionDenied


async def begin_and_refuse(stream: ServerStream) -> None:
    await stream.send(etcdserverpb.SnapshotResponse(remaining_bytes=7).SerializeToString())
    raise PermissionDenied


async def wait(stream: ServerStream) -> None:
    await trio.sleep_forever()


async def test_a_refusal_is_an_error_in_a_line():
    assert await answer(refuse) == (403, [{"error": DENIED}])
    begun = {"result": {"remaining_bytes": "7"}}
    assert await answer(begin_and_refuse) == (200, [begun, {"error": DENIED}])


@pytest.mark.parametrize("limit", [b"1S", b"0000000001000m"])
async def test_a_deadline_before_the_first_response_is_reported_as_for_a_unary_call(
    limit: bytes, autojump_clock: trio.testing.MockClock
):
    assert await answer(wait, limit) == (504, [LATE])
    assert trio.current_time() == 1.0


STOPPED = {
    "grpc_code": 14,
    "http_code": 503,
    "message": "error reading from server: EOF",
    "http_status": "Service Unavailable",
    "code": 14,
}


async def begin_and_wait(stream: ServerStream) -> None:
    await stream.send(etcdserverpb.SnapshotResponse(remaining_bytes=7).SerializeToString())
    await trio.sleep_forever()


@pytest.mark.parametrize(("handler", "status", "lines"), [(wait, 503, 1), (begin_and_wait, 200, 2)])
async def test_a_server_that_stops_ends_a_stream_with_an_error(handler, status: int, lines: int):
    registry, page = Registry(), Page()
    registry.stream("/etcdserverpb.Maintenance/Snapshot", handler, "server_stream")
    request = HTTPRequest("POST", "/v3/maintenance/snapshot", (), b"{}")
    response = await gateway_of(registry).handle(request)
    assert response.stream_body is not None
    assert response.stop is not None
    async with trio.open_nursery() as nursery:
        nursery.start_soon(response.stream_body, page)
        await trio.testing.wait_all_tasks_blocked()
        response.stop()
    shown = [json.loads(line) for line in page.body.splitlines()]
    assert (page.status, len(shown), shown[-1]) == (status, lines, {"error": STOPPED})


async def keep_alive(handler, body: bytes, headers=()):
    registry = Registry()
    add_message_method(registry, "/etcdserverpb.Lease/LeaseKeepAlive", handler)
    return await gateway_of(registry).handle(
        HTTPRequest("POST", "/v3/lease/keepalive", headers, body)
    )


async def test_a_server_that_stops_lets_keep_alives_be_answered():
    response = await keep_alive(EchoBatch(), b'{"ID": 7}{"ID": 8}')
    assert response.stream_body is not None
    assert (response.long_lived, response.stop) == (False, None)


class Refusing:
    def flush(self) -> None:
        pass

    def submit(self, calls: list[UnaryCall]) -> None:
        for call in calls:
            call.refuse(PermissionDenied())


class Silent:
    def flush(self) -> None:
        pass

    def submit(self, calls: list[UnaryCall]) -> None:
        pass


@pytest.mark.parametrize(("handler", "status"), [(EchoBatch, 200), (Refusing, 403), (Silent, 504)])
async def test_a_single_keep_alive_is_answered_like_a_stream(handler, status, autojump_clock):
    timeout = (b"grpc-timeout", b"1S")
    single = await keep_alive(handler(), b'{"ID": 7}', (timeout,))
    needs_stream = (timeout, (b"grpc-metadata-hasleader", b"true"))
    streamed, page = await keep_alive(handler(), b'{"ID": 7}', needs_stream), Page()
    await streamed.stream_body(page)
    assert (single.status, single.body) == (page.status, page.body)
    assert (page.status, len(page.body.splitlines())) == (status, 1)


async def test_shutdown_fails_a_call_that_waits_for_a_lock():
    async def lock(call: UnaryCall) -> bytes:
        await trio.sleep_forever()
        raise AssertionError

    registry, page = Registry(), Page()
    registry.unary("/v3lockpb.Lock/Lock", lock)
    response = await gateway_of(registry).handle(HTTPRequest("POST", "/v3/lock/lock", (), b"{}"))
    assert response.stream_body is not None
    assert response.stop is not None
    async with trio.open_nursery() as nursery:
        nursery.start_soon(response.stream_body, page)
        await trio.testing.wait_all_tasks_blocked()
        response.stop()
    words = STOPPED["message"]
    assert page.status == 503
    assert json.loads(page.body) == {"error": words, "code": 14, "message": words}
