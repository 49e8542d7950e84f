"""The reader finds the requests that h11 alone finds, and h11 accepts the responses."""

import random

import h11
import pytest
import trio

from trioetcd.wire.back_pressure.backlog import Backlogs
from trioetcd.wire.http import ResponseSender
from trioetcd.wire.http1.requests import BadRequest, RequestReader
from trioetcd.wire.http1.responses import ResponseWriter
from trioetcd.wire.net.memory_network import memory_stream_pair
from trioetcd.wire.net.network import Peer
from trioetcd.wire.support.log import NullLog

POST = b"POST /e HTTP/1.1\r\nHost: h\r\n"
REQUESTS = [
    b"GET /a HTTP/1.1\r\nHost: h\r\n\r\n",
    b"GET /b HTTP/1.1\nHost: h\nX: folded\n line\n\n",
    POST + b"Content-Length: 6\r\n\r\n\r\n\r\nab",
    POST + b"Content-Length: 6\r\n\r\nGET / ",
    POST + b"Content-Length: 2, 2\r\n\r\nxy",
    POST + b"Transfer-Encoding: chunked\r\n\r\n2;x\r\nab\r\n0\r\nT: 1\r\n\r\n",
    POST + b"Content-Length: 1\r\nTransfer-Encoding: Chunked\r\n\r\n0\r\n\r\n",
    POST + b"X: " + b"long" * 600 + b"\r\nContent-Length: 1\r\n\r\nz",
    POST + b"Content-Length: 1\r\nContent-Length: 2\r\n\r\nab",
    POST + b"Transfer-Encoding: gzip\r\n\r\n",
    POST + b"Transfer-Encoding: chunked\r\n\r\nzz\r\n",
]


def read_with_h11(data):
    """Targets and bodies, and in the end the status for an invalid request."""
    connection, found = h11.Connection(h11.SERVER), []
    connection.receive_data(data)
    try:
        while (event := connection.next_event()) is not h11.NEED_DATA:
            if isinstance(event, h11.Request):
                target, body = event.target.decode(), b""
            elif isinstance(event, h11.Data):
                body += event.data
            else:
                found.append((target, body))
                connection.send(h11.Response(status_code=204, headers=[]))
                connection.send(h11.EndOfMessage())
                connection.start_next_cycle()
    except h11.RemoteProtocolError as error:
        found.append(error.error_status_hint)
    return found


def read_in_pieces(data, rng):
    reader, head, found = RequestReader(1000), None, []
    try:
        while data:
            size = rng.choice([1, 2, 7, 50, 5000])
            reader.buffer, data = reader.buffer + data[:size], data[size:]
            while (head := head or reader.read_head()) and (
                body := reader.read_body(head)
            ) is not None:
                found.append((head.target, body))
                head = None
    except BadRequest as error:
        found.append(error.status)
    return found


@pytest.mark.slow
def test_any_requests_in_any_pieces_are_read_as_h11_reads_them():
    for seed in range(300):
        rng = random.Random(seed)
        data = b"".join(rng.choices(REQUESTS[:8], k=4) + rng.choices(REQUESTS, k=2))
        assert read_in_pieces(data, rng) == read_with_h11(data), seed


@pytest.mark.parametrize("method", ["GET", "HEAD"])
@pytest.mark.parametrize("status", [200, 204, 304, 404])
@pytest.mark.parametrize("is_streamed", [False, True])
async def test_h11_reads_a_response_to_its_last_byte(method, status, is_streamed):
    client, reader = h11.Connection(h11.CLIENT), RequestReader(0)
    reader.buffer += client.send(h11.Request(method=method, target="/", headers=[("Host", "h")]))
    ours, theirs = memory_stream_pair()
    writer = ResponseWriter(ResponseSender(ours, Backlogs(), NullLog(), Peer()), trio.Event())
    writer.request = reader.read_head()
    await writer.begin(status, [], None if is_streamed else 4)
    if is_streamed:
        await writer.send(b"bo")
        await writer.send(b"dy")
    await writer.end(b"" if is_streamed else b"body")
    await ours.aclose()
    client.receive_data(b"".join([chunk async for chunk in theirs]))

    assert client.next_event().status_code == status
    body = b""
    while isinstance(event := client.next_event(), h11.Data):
        body += event.data
    assert (event, client.trailing_data[0]) == (h11.EndOfMessage(), b"")
    assert body == (b"body" if method == "GET" and status in (200, 404) else b"")
