"""What one stream does wrong costs that stream alone: a watch beside it goes on.

Which requests are taken, and with which code the others are refused, is as in etcd 3.5.1 on a port
without TLS; where that takes a wrong `content-length`, as on a port with TLS.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

import hpack
import pytest
import trio
from h2.errors import ErrorCodes as E

from tests.wire.hostile.peer import (
    ECHO,
    HELD,
    STREAM,
    EchoServer,
    RawPeer,
    attacked,
    block,
    data,
    headers,
    headers_in_pieces,
    message,
    raw,
    request_fields,
)
from trioetcd.wire.grpc.server.service import ServerStream
from trioetcd.wire.http import HTTPRequest, HTTPResponse
from trioetcd.wire.net.network import Peer
from trioetcd.wire.support.log import Log

Fields = list[tuple[bytes, bytes]]
SECRET = b"s3cr3t"
PATHS = pytest.mark.parametrize("path", [ECHO, STREAM])


def changed(name: bytes, value: bytes | None, path: str) -> Fields:
    """A request with another value of one header, or without it."""
    found = [(n, v if n != name else value) for n, v in request_fields(path)]
    return [(n, v) for n, v in found if v is not None]


def extended(*extra: tuple[bytes, bytes]) -> Callable[[str], Fields]:
    return lambda path: request_fields(path, *extra)


TAKEN: dict[str, Callable[[str], Fields]] = {
    "a blank behind a value": extended((b"x-request-id", b"abc ")),
    "a blank before a value": extended((b"x-request-id", b" abc")),
    "a tab behind a value": extended((b"x-request-id", b"abc\t")),
    "a value of blanks": extended((b"x-request-id", b"  ")),
    "letters beyond ASCII in a value": extended((b"x-name", b"J\xf6rg")),
    "keep-alive": extended((b"keep-alive", b"timeout=5")),
    "connection": extended((b"connection", b"keep-alive")),
    "proxy-connection": extended((b"proxy-connection", b"keep-alive")),
    "transfer-encoding": extended((b"transfer-encoding", b"chunked")),
    "upgrade": extended((b"upgrade", b"h2c")),
    "te other than trailers": lambda path: changed(b"te", b"gzip", path),
    "a host unlike the authority": extended((b"host", b"other")),
    "two hosts": extended((b"host", b"test"), (b"host", b"test")),
    "no authority": lambda path: changed(b":authority", None, path),
    "an empty authority": lambda path: changed(b":authority", b"", path),
    "no scheme": lambda path: changed(b":scheme", None, path),
}


@asynccontextmanager
async def beside_a_watch(**options: Any) -> AsyncIterator[RawPeer]:
    """A peer with a living stream, which must still live after the block; so must the next call.

    Both depend on the connection's header table being in step.
    """
    encoder = hpack.Encoder()
    async with attacked(**options) as peer:
        await peer.hello()
        opening = encoder.encode(request_fields(STREAM, (b"x-client", b"watcher")))
        await peer.send(raw(1, 4, 1, opening), data(1, message(b"one"), end=False))
        await peer.until(lambda: peer.bodies(1) == message(b"one"))

        yield peer

        again = encoder.encode(request_fields(STREAM, (b"x-client", b"watcher")))
        assert len(again) < 20  # it refers to the table
        await peer.send(data(1, message(b"two"), end=False))
        await peer.send(raw(1, 4, 99, again), data(99, message(b"next")))
        assert (await peer.response(99)).body == message(b"next")
        assert peer.bodies(1) == message(b"one") + message(b"two")
        assert peer.responses[1].reset is None


@pytest.mark.quick(5)
@PATHS
@pytest.mark.parametrize("fields", TAKEN.values(), ids=TAKEN.keys())
async def test_requests_that_etcd_accepts_are_accepted(fields, path, autojump_clock):
    async with beside_a_watch() as peer:
        await peer.send(raw(1, 4, 3, block(fields(path))), data(3, message(b"x")))

        response = await peer.response(3)
        assert (response.body, response.status) == (message(b"x"), 0)


@pytest.mark.parametrize("value", [None, b""])
async def test_a_call_without_a_path_is_answered(value, autojump_clock):
    async with beside_a_watch() as peer:
        fields = changed(b":path", value, ECHO)
        await peer.send(raw(1, 4, 3, block(fields)), data(3, message(b"x")))

        response = await peer.response(3)
        assert (response.status, response.text) == (8, 'malformed method name: ""')


REFUSED: dict[str, Callable[[str], Fields]] = {
    "no method": lambda path: changed(b":method", None, path),
    "another method than POST": lambda path: changed(b":method", b"GET", path),
    "CONNECT": lambda path: changed(b":method", b"CONNECT", path),
    "two paths": lambda path: [(b":path", b"/x"), *request_fields(path)],
    "two authorities": lambda path: [(b":authority", b"test"), *request_fields(path)],
    "a pseudo-header behind others": lambda path: [
        *changed(b":authority", None, path),
        (b":authority", b"test"),
    ],
    "an unknown pseudo-header": lambda path: [(b":color", b"red"), *request_fields(path)],
    "a response's pseudo-header": lambda path: [(b":status", b"200"), *request_fields(path)],
    ":protocol": lambda path: [(b":protocol", b"websocket"), *request_fields(path)],
    "an upper-case name": extended((b"Token", SECRET)),
    "a blank in a name": extended((b"to ken", SECRET)),
    "a blank behind a name": extended((b"token ", SECRET)),
    "a control character in a name": extended((b"token\x01", SECRET)),
    "a colon in a name": extended((b"to:ken", SECRET)),
    "a bracket in a name": extended((b"token(1)", SECRET)),
    "a letter beyond ASCII in a name": extended((b"t\xf6ken", SECRET)),
    "an empty name": extended((b"", SECRET)),
    "a NUL in a value": extended((b"token", SECRET + b"\0")),
    "a carriage return in a value": extended((b"token", SECRET + b"\r")),
    "a line feed in a value": extended((b"token", SECRET + b"\nb: c")),
    "a control character in a value": extended((b"token", SECRET + b"\x1b")),
    "a DEL in a value": extended((b"token", SECRET + b"\x7f")),
    "a content-length that is no number": extended((b"content-length", SECRET)),
    "a negative content-length": extended((b"content-length", b"-1")),
    "a content-length without end": extended((b"content-length", b"9" * 5000)),
    "two content-lengths": extended((b"content-length", b"6"), (b"content-length", b"7")),
    "a content-length that is too small": extended((b"content-length", b"2")),
    "a content-length that is too large": extended((b"content-length", b"2000")),
}


class Listening(Log):
    """Keeps all that is logged."""

    def __init__(self) -> None:
        self.said: list[str] = []

    def _note(self, event: str, **fields: object) -> None:
        self.said.append(f"{event} {fields}")

    debug = info = warning = error = _note


@pytest.mark.quick(9)
@PATHS
@pytest.mark.parametrize("fields", REFUSED.values(), ids=REFUSED.keys())
async def test_a_malformed_request_loses_its_stream_alone(fields, path, autojump_clock):
    log = Listening()
    async with beside_a_watch(log=log) as peer:
        await peer.send(raw(1, 4, 3, block(fields(path))), data(3, message(b"x")))

        response = await peer.response(3)
        assert (response.reset, response.body) == (E.PROTOCOL_ERROR, b"")
    assert SECRET.decode() not in " ".join(log.said)


BODIES = {
    "trailers with a pseudo-header": (raw(1, 5, 3, block([(b":path", b"/x")])), E.PROTOCOL_ERROR),
    "trailers with an upper-case name": (raw(1, 5, 3, block([(b"X", b"y")])), E.PROTOCOL_ERROR),
    "trailers with a NUL": (raw(1, 5, 3, block([(b"x", b"\0")])), E.PROTOCOL_ERROR),
    "trailers in mid-body": (raw(1, 4, 3, block([(b"x", b"y")])), E.PROTOCOL_ERROR),
    "a priority that names its own stream": (
        raw(2, 0, 3, b"\0\0\0\3\x10") + data(3, b""),
        None,
    ),
    "a window opened too far": (raw(8, 0, 3, b"\x7f\xff\xff\xff"), E.FLOW_CONTROL_ERROR),
    "a window opened by nothing": (raw(8, 0, 3, bytes(4)), E.PROTOCOL_ERROR),
}


@pytest.mark.parametrize("path", [HELD, STREAM])
@pytest.mark.parametrize(("frames", "code"), BODIES.values(), ids=BODIES.keys())
async def test_a_body_that_violates_the_protocol_loses_its_stream_alone(
    frames, code, path, autojump_clock
):
    async with beside_a_watch() as peer:
        await peer.send(headers(3, path), frames)

        assert (await peer.response(3)).reset == code


async def test_more_data_than_a_stream_has_window_for_lose_it_alone(autojump_clock):
    async def never_receive(_: ServerStream) -> None:
        await trio.sleep_forever()

    server = EchoServer()
    server.registry.stream("/test.Echo/Deaf", never_receive, "bidi_stream")
    async with beside_a_watch(server=server) as peer:
        await peer.send(headers(3, "/test.Echo/Deaf"))
        for _ in range((1 << 20) // 16000 + 1):
            await peer.send(data(3, message(bytes(16000)), end=False))

        assert (await peer.response(3)).reset == E.FLOW_CONTROL_ERROR


async def test_a_malformed_plain_request_loses_its_stream_alone(autojump_clock):
    seen: list[HTTPRequest] = []

    async def handler(request: HTTPRequest) -> HTTPResponse:
        seen.append(request)
        return HTTPResponse(200, b"fine")

    plain = [(b":method", b"GET"), (b":scheme", b"http"), (b":path", b"/"), (b":authority", b"a")]
    async with beside_a_watch(http_handler=handler, peer=Peer()) as peer:
        odd = block([*plain, (b"host", b"b"), (b"x", b" y ")])
        await peer.send(raw(1, 5, 3, odd), raw(1, 5, 5, block([*plain, (b"X", SECRET)])))
        await peer.send(raw(1, 4, 7, block([*plain, (b"content-length", b"2")])), data(7, b"long"))

        wrong = [[*plain, (b"connection", b"close")], [*plain, (b"te", b"gzip")]]
        wrong += [[one for one in plain if one[0] != name] for name in (b":scheme", b":path")]
        for stream, fields in zip((9, 11, 13, 15), wrong, strict=True):
            await peer.send(raw(1, 5, stream, block(fields)))
            assert (await peer.response(stream)).reset == E.PROTOCOL_ERROR

        assert (await peer.response(3)).body == b"fine"
        assert (await peer.response(5)).reset == E.PROTOCOL_ERROR
        assert (await peer.response(7)).reset == E.PROTOCOL_ERROR
    assert [request.header(b"host") for request in seen] == [b"a"]


@pytest.mark.slow
@PATHS
@pytest.mark.parametrize("huffman", [False, True])
@pytest.mark.parametrize(("count", "size"), [(1, 70_000), (80, 1000), (400, 1000), (5000, 40)])
async def test_large_metadata_lose_their_stream_alone(count, size, huffman, path, autojump_clock):
    """Also when the client's encoder puts every field into the table, as Go's does."""
    extra = [(b"x-%d" % n, b"%d" % n * (size // len(b"%d" % n))) for n in range(count)]
    extra.append((b"x-last", b"small"))
    encoder = hpack.Encoder()
    async with attacked() as peer:
        await peer.hello()
        await peer.send(raw(1, 4, 1, encoder.encode(request_fields(STREAM))))
        large = encoder.encode(request_fields(path, *extra), huffman=huffman)
        await peer.send(*headers_in_pieces(3, large, 16384), data(3, message(b"x")))
        after = encoder.encode(request_fields(ECHO, *extra[-1:]), huffman=huffman)
        await peer.send(raw(1, 4, 5, after), data(5, message(b"after")))
        await peer.send(data(1, message(b"alive"), end=False))

        assert (await peer.response(3)).reset == E.ENHANCE_YOUR_CALM
        assert (await peer.response(5)).body == message(b"after")
        await peer.until(lambda: peer.bodies(1) == message(b"alive"))


@pytest.mark.slow
async def test_many_slow_watches_leave_capacity_for_other_calls(autojump_clock):
    """80 streams whose client does not read them, with an event of a megabyte each."""
    event = bytes(1_000_000)

    async def watch(stream: ServerStream) -> None:
        while True:
            await stream.send(event)

    server = EchoServer()
    server.registry.stream("/test.Echo/Watch", watch, "bidi_stream", long_lived=True)
    async with attacked(server) as peer:
        await peer.hello()
        await peer.send(raw(8, 0, 0, (1 << 30).to_bytes(4, "big")))
        slow = range(1, 161, 2)
        await peer.send(*(headers(stream, "/test.Echo/Watch") for stream in slow))
        await peer.until(lambda: all(len(peer.bodies(stream)) == 65535 for stream in slow))
        await peer.send(headers(161, ECHO), data(161, message(b"renew")))
        await peer.send(headers(163, STREAM), data(163, message(b"watch")))

        assert (await peer.response(161)).body == message(b"renew")
        assert (await peer.response(163)).body == message(b"watch")
