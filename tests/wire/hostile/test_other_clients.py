"""A malformed request fails alone, and the other calls on its connection continue.

HTTP/2 carries many calls on one connection, each on a numbered stream.  Behind a proxy they even
belong to different programs.  The easy response to a bad header is to close the connection, but
that would end everybody's watches.  Resetting only the bad stream is harder than it looks: all
streams share one table for header compression (HPACK), so the server has to decode even the headers
that it rejects, or it misreads all later requests.

Client libraries refuse to send such requests, so these tests write the frames themselves, to an
echo server in memory.  Most have this form:

    async with connection_with_watch() as peer:    # opens stream 1, which stands for a watch
        await peer.send(...)                       # something odd on stream 3
        assert (await peer.response(3)).reset == ErrorCodes.PROTOCOL_ERROR
    # Leaving the block checks that stream 1 and a new call still work.

The server accepts the same requests as etcd 3.5.1 on a port without TLS, and rejects the others
with the same codes.  The exception is a wrong `content-length`, which etcd rejects only with TLS.
"""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

import hpack
import pytest
import trio
from h2.errors import ErrorCodes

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

type Fields = list[tuple[bytes, bytes]]
HEADERS, PRIORITY, WINDOW_UPDATE = 1, 2, 8  # types of frames, RFC 9113 §6
END_STREAM, END_HEADERS = 1, 4  # their flags
SECRET = b"s3cr3t"  # a rejected header may hold a token, which must not reach the log
UNARY_AND_STREAMING = pytest.mark.parametrize("path", [ECHO, STREAM])


def header_frame(stream: int, encoded: bytes) -> bytes:
    """A frame with encoded headers, after which the stream stays open for a body."""
    return raw(HEADERS, END_HEADERS, stream, encoded)


def final_header_frame(stream: int, encoded: bytes) -> bytes:
    """A frame with encoded headers that ends the request."""
    return raw(HEADERS, END_HEADERS | END_STREAM, stream, encoded)


def with_header(name: bytes, value: bytes | None, path: str) -> Fields:
    """A request with another value of one header, or without it."""
    found = [(n, v if n != name else value) for n, v in request_fields(path)]
    return [(n, v) for n, v in found if v is not None]


def adding(*extra: tuple[bytes, bytes]) -> Callable[[str], Fields]:
    """A function that makes the headers of a valid request for a path, plus the `extra` ones."""
    return lambda path: request_fields(path, *extra)


# A strict HTTP/2 server would reject these, but clients of etcd may rely on them.
UNUSUAL_HEADERS: dict[str, Callable[[str], Fields]] = {
    "a blank behind a value": adding((b"x-request-id", b"abc ")),
    "a blank before a value": adding((b"x-request-id", b" abc")),
    "a tab behind a value": adding((b"x-request-id", b"abc\t")),
    "a value of blanks": adding((b"x-request-id", b"  ")),
    "letters beyond ASCII in a value": adding((b"x-name", b"J\xf6rg")),
    "keep-alive": adding((b"keep-alive", b"timeout=5")),
    "connection": adding((b"connection", b"keep-alive")),
    "proxy-connection": adding((b"proxy-connection", b"keep-alive")),
    "transfer-encoding": adding((b"transfer-encoding", b"chunked")),
    "upgrade": adding((b"upgrade", b"h2c")),
    "te other than trailers": lambda path: with_header(b"te", b"gzip", path),
    "a host unlike the authority": adding((b"host", b"other")),
    "two hosts": adding((b"host", b"test"), (b"host", b"test")),
    "no authority": lambda path: with_header(b":authority", None, path),
    "an empty authority": lambda path: with_header(b":authority", b"", path),
    "no scheme": lambda path: with_header(b":scheme", None, path),
}


@asynccontextmanager
async def connection_with_watch(**options: Any) -> AsyncIterator[RawPeer]:
    """Yield a client whose stream 1 is open, and check afterwards that the connection still works.

    The check repeats the headers of stream 1 in a new call.  HPACK sends them as references to its
    table, so the call succeeds only if the server's table still matches the client's.
    """
    encoder = hpack.Encoder()
    async with attacked(**options) as peer:
        await peer.hello()
        opening = encoder.encode(request_fields(STREAM, (b"x-client", b"watcher")))
        await peer.send(header_frame(1, opening), data(1, message(b"one"), end=False))
        await peer.until(lambda: peer.bodies(1) == message(b"one"))

        yield peer

        again = encoder.encode(request_fields(STREAM, (b"x-client", b"watcher")))
        assert len(again) < 20  # it refers to the table
        await peer.send(data(1, message(b"two"), end=False))
        await peer.send(header_frame(99, again), data(99, message(b"next")))
        assert (await peer.response(99)).body == message(b"next")
        assert peer.bodies(1) == message(b"one") + message(b"two")
        assert peer.responses[1].reset is None


@pytest.mark.quick(5)
@UNARY_AND_STREAMING
@pytest.mark.parametrize("fields", UNUSUAL_HEADERS.values(), ids=UNUSUAL_HEADERS.keys())
async def test_requests_that_etcd_accepts_are_accepted(fields, path, autojump_clock):
    async with connection_with_watch() as peer:
        await peer.send(header_frame(3, block(fields(path))), data(3, message(b"x")))

        response = await peer.response(3)
        assert (response.body, response.status) == (message(b"x"), 0)


@pytest.mark.parametrize("value", [None, b""])
async def test_a_call_without_a_path_is_answered(value, autojump_clock):
    async with connection_with_watch() as peer:
        fields = with_header(b":path", value, ECHO)
        await peer.send(header_frame(3, block(fields)), data(3, message(b"x")))

        response = await peer.response(3)
        assert (response.status, response.text) == (8, 'malformed method name: ""')


MALFORMED_HEADERS: dict[str, Callable[[str], Fields]] = {
    "no method": lambda path: with_header(b":method", None, path),
    "another method than POST": lambda path: with_header(b":method", b"GET", path),
    "CONNECT": lambda path: with_header(b":method", b"CONNECT", path),
    "two paths": lambda path: [(b":path", b"/x"), *request_fields(path)],
    "two authorities": lambda path: [(b":authority", b"test"), *request_fields(path)],
    "a pseudo-header behind others": lambda path: [
        *with_header(b":authority", None, path),
        (b":authority", b"test"),
    ],
    "an unknown pseudo-header": lambda path: [(b":color", b"red"), *request_fields(path)],
    "a response's pseudo-header": lambda path: [(b":status", b"200"), *request_fields(path)],
    ":protocol": lambda path: [(b":protocol", b"websocket"), *request_fields(path)],
    "an upper-case name": adding((b"Token", SECRET)),
    "a blank in a name": adding((b"to ken", SECRET)),
    "a blank behind a name": adding((b"token ", SECRET)),
    "a control character in a name": adding((b"token\x01", SECRET)),
    "a colon in a name": adding((b"to:ken", SECRET)),
    "a bracket in a name": adding((b"token(1)", SECRET)),
    "a letter beyond ASCII in a name": adding((b"t\xf6ken", SECRET)),
    "an empty name": adding((b"", SECRET)),
    "a NUL in a value": adding((b"token", SECRET + b"\0")),
    "a carriage return in a value": adding((b"token", SECRET + b"\r")),
    "a line feed in a value": adding((b"token", SECRET + b"\nb: c")),
    "a control character in a value": adding((b"token", SECRET + b"\x1b")),
    "a DEL in a value": adding((b"token", SECRET + b"\x7f")),
    "a content-length that is no number": adding((b"content-length", SECRET)),
    "a negative content-length": adding((b"content-length", b"-1")),
    "a content-length without end": adding((b"content-length", b"9" * 5000)),
    "two content-lengths": adding((b"content-length", b"6"), (b"content-length", b"7")),
    "a content-length that is too small": adding((b"content-length", b"2")),
    "a content-length that is too large": adding((b"content-length", b"2000")),
}


class RecordingLog(Log):
    """Keeps all that is logged."""

    def __init__(self) -> None:
        self.lines: list[str] = []

    def _note(self, event: str, **fields: object) -> None:
        self.lines.append(f"{event} {fields}")

    debug = info = warning = error = _note


@pytest.mark.quick(9)
@UNARY_AND_STREAMING
@pytest.mark.parametrize("fields", MALFORMED_HEADERS.values(), ids=MALFORMED_HEADERS.keys())
async def test_a_malformed_request_resets_only_its_stream(fields, path, autojump_clock):
    log = RecordingLog()
    async with connection_with_watch(log=log) as peer:
        await peer.send(header_frame(3, block(fields(path))), data(3, message(b"x")))

        response = await peer.response(3)
        assert (response.reset, response.body) == (ErrorCodes.PROTOCOL_ERROR, b"")
    assert SECRET.decode() not in " ".join(log.lines)


# Frames that follow valid headers on stream 3, and the code of the reset.  None means no reset.
BAD_LATER_FRAMES = {
    "trailers with a pseudo-header": (
        final_header_frame(3, block([(b":path", b"/x")])),
        ErrorCodes.PROTOCOL_ERROR,
    ),
    "trailers with an upper-case name": (
        final_header_frame(3, block([(b"X", b"y")])),
        ErrorCodes.PROTOCOL_ERROR,
    ),
    "trailers with a NUL": (
        final_header_frame(3, block([(b"x", b"\0")])),
        ErrorCodes.PROTOCOL_ERROR,
    ),
    "trailers in mid-body": (header_frame(3, block([(b"x", b"y")])), ErrorCodes.PROTOCOL_ERROR),
    "a priority that names its own stream": (
        raw(PRIORITY, 0, 3, b"\0\0\0\3\x10") + data(3, b""),
        None,
    ),
    "a window opened too far": (
        raw(WINDOW_UPDATE, 0, 3, b"\x7f\xff\xff\xff"),
        ErrorCodes.FLOW_CONTROL_ERROR,
    ),
    "a window opened by nothing": (raw(WINDOW_UPDATE, 0, 3, bytes(4)), ErrorCodes.PROTOCOL_ERROR),
}


@pytest.mark.parametrize("path", [HELD, STREAM])
@pytest.mark.parametrize(("frames", "code"), BAD_LATER_FRAMES.values(), ids=BAD_LATER_FRAMES.keys())
async def test_a_body_that_violates_the_protocol_resets_only_its_stream(
    frames, code, path, autojump_clock
):
    async with connection_with_watch() as peer:
        await peer.send(headers(3, path), frames)

        assert (await peer.response(3)).reset == code


async def test_exceeding_the_flow_control_window_resets_only_that_stream(autojump_clock):
    async def never_receive(_: ServerStream) -> None:
        await trio.sleep_forever()

    server = EchoServer()
    server.registry.stream("/test.Echo/Deaf", never_receive, "bidi_stream")
    async with connection_with_watch(server=server) as peer:
        await peer.send(headers(3, "/test.Echo/Deaf"))
        for _ in range((1 << 20) // 16000 + 1):
            await peer.send(data(3, message(bytes(16000)), end=False))

        assert (await peer.response(3)).reset == ErrorCodes.FLOW_CONTROL_ERROR


async def test_a_malformed_plain_request_resets_only_its_stream(autojump_clock):
    """Requests that are not gRPC, such as those for /health, follow HTTP/2's stricter rules."""
    seen: list[HTTPRequest] = []

    async def handler(request: HTTPRequest) -> HTTPResponse:
        seen.append(request)
        return HTTPResponse(200, b"fine")

    plain = [(b":method", b"GET"), (b":scheme", b"http"), (b":path", b"/"), (b":authority", b"a")]
    async with connection_with_watch(http_handler=handler, peer=Peer()) as peer:
        odd = block([*plain, (b"host", b"b"), (b"x", b" y ")])
        await peer.send(
            final_header_frame(3, odd), final_header_frame(5, block([*plain, (b"X", SECRET)]))
        )
        await peer.send(
            header_frame(7, block([*plain, (b"content-length", b"2")])), data(7, b"long")
        )

        wrong = [[*plain, (b"connection", b"close")], [*plain, (b"te", b"gzip")]]
        wrong += [[one for one in plain if one[0] != name] for name in (b":scheme", b":path")]
        for stream, fields in zip((9, 11, 13, 15), wrong, strict=True):
            await peer.send(final_header_frame(stream, block(fields)))
            assert (await peer.response(stream)).reset == ErrorCodes.PROTOCOL_ERROR

        assert (await peer.response(3)).body == b"fine"
        assert (await peer.response(5)).reset == ErrorCodes.PROTOCOL_ERROR
        assert (await peer.response(7)).reset == ErrorCodes.PROTOCOL_ERROR
    assert [request.header(b"host") for request in seen] == [b"a"]


@pytest.mark.slow
@UNARY_AND_STREAMING
@pytest.mark.parametrize("huffman", [False, True])
@pytest.mark.parametrize(("count", "size"), [(1, 70_000), (80, 1000), (400, 1000), (5000, 40)])
async def test_large_metadata_reset_only_their_stream(count, size, huffman, path, autojump_clock):
    """Like Go's encoder, this one adds each header to the table, and stream 5 refers to one."""
    extra = [(b"x-%d" % n, b"%d" % n * (size // len(b"%d" % n))) for n in range(count)]
    extra.append((b"x-last", b"small"))
    encoder = hpack.Encoder()
    async with attacked() as peer:
        await peer.hello()
        await peer.send(header_frame(1, encoder.encode(request_fields(STREAM))))
        large = encoder.encode(request_fields(path, *extra), huffman=huffman)
        await peer.send(*headers_in_pieces(3, large, 16384), data(3, message(b"x")))
        after = encoder.encode(request_fields(ECHO, *extra[-1:]), huffman=huffman)
        await peer.send(header_frame(5, after), data(5, message(b"after")))
        await peer.send(data(1, message(b"alive"), end=False))

        assert (await peer.response(3)).reset == ErrorCodes.ENHANCE_YOUR_CALM
        assert (await peer.response(5)).body == message(b"after")
        await peer.until(lambda: peer.bodies(1) == message(b"alive"))


@pytest.mark.slow
async def test_many_slow_watches_leave_capacity_for_other_calls(autojump_clock):
    """80 watches get events of a megabyte, but each has a window of only 65,535 bytes."""
    event = bytes(1_000_000)

    async def watch(stream: ServerStream) -> None:
        while True:
            await stream.send(event)

    server = EchoServer()
    server.registry.stream("/test.Echo/Watch", watch, "bidi_stream", long_lived=True)
    async with attacked(server) as peer:
        await peer.hello()
        await peer.send(raw(WINDOW_UPDATE, 0, 0, (1 << 30).to_bytes(4, "big")))
        slow = range(1, 161, 2)
        await peer.send(*(headers(stream, "/test.Echo/Watch") for stream in slow))
        await peer.until(lambda: all(len(peer.bodies(stream)) == 65535 for stream in slow))
        await peer.send(headers(161, ECHO), data(161, message(b"renew")))
        await peer.send(headers(163, STREAM), data(163, message(b"watch")))

        assert (await peer.response(161)).body == message(b"renew")
        assert (await peer.response(163)).body == message(b"watch")
