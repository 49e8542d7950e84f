"""The TLS stream: Trio's contract, closing alerts of both sides, and use by two tasks at once."""

import random
import socket
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest
import trio
import trio.testing

from tests.wire.ca_files import Authority
from trioetcd.wire.net.memory_network import MemoryStream, memory_stream_pair
from trioetcd.wire.net.streams import receiver_of, sender_of
from trioetcd.wire.port.io_loop import READ_BYTES, IOLoop, OneStageReceiver, poller_for
from trioetcd.wire.support.log import NullLog
from trioetcd.wire.tls.errors import handshake_words
from trioetcd.wire.tls.factory import ClientTLS, ServerTLS, TLSSettings
from trioetcd.wire.tls.stream import TLSStream

VERSIONS = ["TLS1.2", "TLS1.3"]
type Ends = tuple[TLSStream, TLSStream]


class Makers:
    """Of a client's and a server's stream, joined in memory."""

    def __init__(self, directory: Path) -> None:
        authority = Authority(directory)
        pair = authority.issue("server")
        self.settings = TLSSettings(cert_file=pair.cert_file, key_file=pair.key_file)
        self.client = ClientTLS(TLSSettings(trusted_ca_file=authority.ca_file), NullLog())
        self.server = ServerTLS(self.settings, NullLog())

    def ends(self, near: trio.abc.Stream, far: trio.abc.Stream) -> Ends:
        return TLSStream(near, self.client.engine("localhost")), TLSStream(
            far, self.server.engine()
        )

    async def joined(self, pipe_bytes: int = 65536) -> Ends:
        client, server = self.ends(*memory_stream_pair(pipe_bytes))
        await both(client.do_handshake, server.do_handshake)
        return client, server


@pytest.fixture
def makers(tmp_path: Path) -> Makers:
    return Makers(tmp_path)


async def both(*functions: Callable[[], Awaitable[object]]) -> None:
    async with trio.open_nursery() as nursery:
        for function in functions:
            nursery.start_soon(function)


async def abandon(function: Callable[[], Awaitable[object]]) -> None:
    """Cancel it once it waits for the other side."""
    async with trio.open_nursery() as nursery:
        nursery.start_soon(function)
        await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()


def transport_of(stream: TLSStream) -> MemoryStream:
    assert isinstance(stream.transport, MemoryStream)
    return stream.transport


@pytest.mark.slow
async def test_it_keeps_trios_contract_for_streams(makers: Makers):
    await trio.testing.check_half_closeable_stream(makers.joined, None)


# -- Two tasks


class Talker:
    """Sends a seeded text in pieces, by every method, while it receives the other side's."""

    def __init__(self, stream: TLSStream, seed: int, size: int) -> None:
        self.stream = stream
        self.rng = random.Random(seed)
        self.said = self.rng.randbytes(size)
        self.heard = bytearray()

    async def run(self) -> None:
        # Older OpenSSL servers send session tickets, which a small pipe holds only if it is read.
        await self.stream.do_handshake()
        await both(self.speak, self.hear)

    async def speak(self) -> None:
        send_now = sender_of(self.stream)
        rest = self.said
        while rest:
            piece = rest[: self.rng.choice((1, 100, 5_000, 40_000, 200_000))]
            sent = send_now(piece) if self.rng.random() < 0.7 else 0
            if sent < len(piece):
                await self.stream.send_all(piece[sent:])
            rest = rest[len(piece) :]
            if self.rng.random() < 0.3:
                await trio.lowlevel.checkpoint()
        await self.stream.send_eof()

    async def hear(self) -> None:
        receive = receiver_of(self.stream)
        while data := await receive(self.rng.choice((1, 1_000, 16_384, 100_000))):
            self.heard += data


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
async def test_data_sent_both_ways_at_once_arrives_intact(makers: Makers, seed: int):
    rng = random.Random(seed)
    pipe_bytes = rng.choice((100, 2_000, 65_536))
    client, server = makers.ends(*memory_stream_pair(pipe_bytes))
    size = min(1000 * pipe_bytes, 400_000)
    one, other = Talker(client, seed + 1, size), Talker(server, seed + 2, size)
    await both(one.run, other.run)
    assert other.heard == one.said
    assert one.heard == other.said


async def test_waiting_data_is_read_without_a_task_switch(makers: Makers):
    client, server = await makers.joined()
    await client.send_all(bytes(40_000))
    receive = receiver_of(server)
    await receive(1)
    others_ran = False

    async def other() -> None:
        nonlocal others_ran
        others_ran = True

    async with trio.open_nursery() as nursery:
        nursery.start_soon(other)
        for _ in range(10):
            assert len(await receive(1_000)) == 1_000
        assert not others_ran


async def test_a_ports_reader_reads_all_data_that_arrived_with_the_closing_alert(makers: Makers):
    """No further input would wake the reader."""
    near, far = map(trio.SocketStream, map(trio.socket.from_stdlib_socket, socket.socketpair()))
    client, server = makers.ends(near, far)
    loop, heard = IOLoop(poller_for([])), bytearray()

    class Collector(OneStageReceiver):
        def receive(self, data: bytes) -> bool:
            heard.extend(data)
            return True

    async with trio.open_nursery() as nursery:
        await nursery.start(loop.run)
        await both(client.do_handshake, server.do_handshake)
        await client.send_all(bytes(READ_BYTES + 10_000))
        await client.send_eof()
        assert not await loop.feed(loop.attach(server), Collector())
        nursery.cancel_scope.cancel()
    assert len(heard) == READ_BYTES + 10_000
    near.socket.close()
    far.socket.close()


async def test_send_now_leaves_data_to_the_caller_if_the_peer_reads_nothing(makers: Makers):
    """Then it waits in the connection's own buffers, whose size is watched."""
    client, _ = await makers.joined()
    send_now = sender_of(client)
    assert send_now(bytes(10 << 20)) < 200_000
    assert send_now(b"more") == 0


async def test_the_engine_never_holds_more_than_a_record_to_be_sent(makers: Makers):
    """OpenSSL's buffers never shrink, and there are thousands of connections."""
    client, server = await makers.joined(pipe_bytes=1 << 20)
    drained, drain = [], client.engine.drain

    def counted() -> bytes:
        drained.append(len(data := drain()))
        return data

    client.engine.drain = counted  # type: ignore[method-assign]
    assert client.send_now(bytes(500_000)) == 500_000
    await client.send_all(bytes(500_000))
    assert max(drained) < 17_000
    heard = 0
    while heard < 1_000_000:
        heard += len(await server.receive_some(100_000))


# -- Ends


@pytest.mark.parametrize("version", VERSIONS)
async def test_a_closing_alert_is_eof_and_a_disconnect_is_an_error(makers: Makers, version: str):
    makers.server = ServerTLS(replace(makers.settings, max_version=version), NullLog())
    for is_cut in (False, True):
        client, server = await makers.joined()
        # Closing with unread input, such as an older OpenSSL's tickets, would be a reset.
        await server.send_all(b"hello")
        assert await client.receive_some() == b"hello"
        await client.send_all(b"half an answ")
        if is_cut:
            await transport_of(client).aclose()
        else:
            await client.aclose()
        assert await server.receive_some() == b"half an answ"
        if is_cut:
            with pytest.raises(trio.BrokenResourceError, match="unexpected EOF"):
                await server.receive_some()
        else:
            assert await server.receive_some() == b""


async def test_a_forced_close_still_sends_the_closing_alert(makers: Makers):
    client, server = await makers.joined()
    await trio.aclose_forcefully(client)
    assert await server.receive_some() == b""


async def test_a_broken_record_is_answered_with_an_alert(makers: Makers):
    client, server = await makers.joined()
    await transport_of(client).send_all(b"\x17\x03\x03\x00\x20" + bytes(32))
    with pytest.raises(trio.BrokenResourceError, match="tls: "):
        await server.receive_some()
    with pytest.raises(trio.BrokenResourceError, match="remote error: tls: "):
        await client.receive_some()


# -- Cancellation


async def test_reading_that_is_cancelled_loses_nothing(makers: Makers):
    client, server = await makers.joined()
    rng = random.Random(1)
    said = rng.randbytes(100_000)
    heard = bytearray()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(client.send_all, said)
        while len(heard) < len(said):
            with trio.CancelScope() as scope:
                if rng.random() < 0.5:
                    scope.cancel()
                heard += await server.receive_some(rng.choice((10, 10_000)))
    assert heard == said


async def test_after_a_cancelled_send_nothing_is_sent(makers: Makers):
    """The peer has half a record, and could read nothing that follows."""
    client, _ = await makers.joined()
    await abandon(partial(client.send_all, bytes(1 << 20)))
    assert client.send_now(b"more") == 0
    with pytest.raises(trio.BrokenResourceError, match="interrupted"):
        await client.send_all(b"more")
    await client.aclose()


async def test_a_handshake_continues_after_it_was_cancelled(makers: Makers):
    client, server = makers.ends(*memory_stream_pair())
    await abandon(client.do_handshake)
    await both(client.do_handshake, server.do_handshake)
    await client.send_all(b"hello")
    assert await server.receive_some(5) == b"hello"
    await both(client.aclose, server.aclose)


async def test_a_peer_that_disconnects_during_the_handshake_is_an_eof(makers: Makers):
    client, server = makers.ends(*memory_stream_pair())
    await client.aclose()
    with pytest.raises(trio.BrokenResourceError) as failure:
        await server.do_handshake()
    assert handshake_words(failure.value) == "EOF"
