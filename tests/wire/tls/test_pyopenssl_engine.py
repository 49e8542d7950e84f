"""OpenSSL's own client, which can do what libraries hide: new keys, renegotiation, half an end."""

import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from tests.prerequisites import require_program
from tests.wire.ca_files import Authority
from trioetcd.wire.net.streams import end_and_drain
from trioetcd.wire.support.log import NullLog
from trioetcd.wire.tls.factory import ServerTLS, TLSSettings
from trioetcd.wire.tls.stream import TLSStream

pytestmark = pytest.mark.slow

SECONDS = 20  # for all that is said


class Client:
    """`openssl s_client`; a line that is K, k or R is a command to it."""

    def __init__(self, process: trio.Process) -> None:
        assert process.stdin is not None
        assert process.stdout is not None
        self._input, self._output = process.stdin, process.stdout
        self.heard = b""

    async def say(self, line: bytes) -> None:
        await self._input.send_all(line + b"\n")

    async def end(self) -> None:
        await self._input.aclose()

    async def until(self, text: bytes) -> None:
        while text not in self.heard:
            data = await self._output.receive_some()
            assert data, self.heard
            self.heard += data


@asynccontextmanager
async def conversation(directory: Path, *flags: str) -> AsyncIterator[tuple[Client, TLSStream]]:
    """s_client at one end of a connection, our stream at the other."""
    pair = Authority(directory).issue("server")
    tls = ServerTLS(TLSSettings(cert_file=pair.cert_file, key_file=pair.key_file), NullLog())
    [listener] = await trio.open_tcp_listeners(0, host="127.0.0.1")
    port = listener.socket.getsockname()[1]
    command = [require_program("openssl"), "s_client", "-connect", f"127.0.0.1:{port}", *flags]
    with trio.fail_after(SECONDS):
        async with trio.open_nursery() as nursery, listener:
            process = await trio.lowlevel.open_process(
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
            )
            stream = TLSStream(await listener.accept(), tls.engine())
            try:
                await stream.do_handshake()
                yield Client(process), stream
            finally:
                process.kill()
                await process.wait()
                nursery.cancel_scope.cancel()
                await trio.aclose_forcefully(stream)


async def heard_by(stream: TLSStream, text: bytes) -> None:
    found = b""
    while len(found) < len(text):
        data = await stream.receive_some()
        assert data, found
        found += data
    assert found == text


async def test_keys_are_renewed_as_often_as_the_client_likes(tmp_path: Path):
    """`K` asks us for new keys, too; ours come before the next thing we say."""
    async with conversation(tmp_path, "-tls1_3") as (client, server):
        for number in range(5):
            await client.say(b"K" if number % 2 else b"k")
            await client.until(b"KEYUPDATE")
            client.heard = b""
            await client.say(b"question %d" % number)
            await heard_by(server, b"question %d\n" % number)
            await server.send_all(b"answer %d\n" % number)
            await client.until(b"answer %d\n" % number)


async def test_a_new_handshake_is_refused(tmp_path: Path):
    async with conversation(tmp_path, "-tls1_2") as (client, server):
        await server.send_all(b"hello\n")
        await client.until(b"hello")
        await client.say(b"R")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(client.until, b"no renegotiation")
            with pytest.raises(trio.BrokenResourceError):
                await server.receive_some()


@pytest.mark.parametrize("version", ["-tls1_2", "-tls1_3"])
async def test_a_client_reads_all_data_before_the_closing_alert(tmp_path: Path, version: str):
    async with conversation(tmp_path, version) as (client, server):
        await client.say(b"not read")
        await server.send_all(b"last words\n")
        await end_and_drain(server)
        await trio.aclose_forcefully(server)
        await client.until(b"last words\n")
        await client.until(b"closed")
        assert b"errno" not in client.heard


async def test_the_clients_closing_alert_is_an_end(tmp_path: Path):
    async with conversation(tmp_path, "-quiet", "-no_ign_eof") as (client, server):
        await client.say(b"bye")
        await client.end()
        await heard_by(server, b"bye\n")
        assert await server.receive_some() == b""
