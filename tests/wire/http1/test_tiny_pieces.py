"""Input in tiny pieces: other tasks run while it is decoded."""

from collections.abc import Callable

import h11
import pytest
import trio
from wsproto.frame_protocol import FrameDecoder

from tests.wire.http1.served import served
from tests.wire.http1.uploads import CHUNKED, UPGRADE, handle
from tests.wire.ports import read_all

COUNT = 2000


def empty_frame(first: int) -> bytes:
    return bytes((first, 0x80, 0, 0, 0, 0))


@pytest.mark.slow
@pytest.mark.parametrize(
    "sent",
    [
        CHUNKED + b"1\r\nA\r\n" * COUNT + b"0\r\n\r\n",
        UPGRADE + empty_frame(0x01) + empty_frame(0x00) * COUNT,
        UPGRADE + empty_frame(0x81) * COUNT,
        UPGRADE + empty_frame(0x89) * COUNT,
        UPGRADE + empty_frame(0x8A) * COUNT,
    ],
    ids=["chunks", "fragments", "messages", "pings", "pongs"],
)
async def test_few_pieces_are_decoded_in_one_step(sent: bytes, monkeypatch, autojump_clock):
    steps = [0]

    def counted(decode: Callable[[object], object]) -> Callable[[object], object]:
        def count(self: object) -> object:
            steps[-1] += 1
            return decode(self)

        return count

    class Steps(trio.abc.Instrument):
        def before_task_step(self, task: trio.lowlevel.Task) -> None:
            steps.append(0)

    monkeypatch.setattr(h11.Connection, "next_event", counted(h11.Connection.next_event))
    monkeypatch.setattr(FrameDecoder, "process_buffer", counted(FrameDecoder.process_buffer))
    trio.lowlevel.add_instrument(Steps())
    async with served(handle) as server:
        await server.client.send_all(sent)
        await server.client.send_eof()
        await read_all(server.client)

    assert sum(steps) >= COUNT
    assert max(steps) < 50


@pytest.mark.slow
async def test_a_request_may_follow_a_body_of_many_chunks(autojump_clock):
    request = CHUNKED + b"1\r\nA\r\n" * COUNT + b"0\r\nSum: 1\r\n\r\n"
    async with served(handle) as server:
        answers = [await server.ask(request * 2), await server.answer()]
    assert [server.body_of(answer) for answer in answers] == [b"%d" % COUNT] * 2


@pytest.mark.parametrize(
    "start", [b"GET / HTTP/1.1\r\nHost: h\r\n", CHUNKED + b"0\r\n"], ids=["headers", "trailers"]
)
async def test_thousands_of_header_lines_are_refused(start: bytes, autojump_clock):
    async with served(handle) as server:
        assert (await server.ask(start + b"a:\n" * 10_000 + b"\r\n")).startswith(b"HTTP/1.1 431")
