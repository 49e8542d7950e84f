"""Handshakes between a port and a client, and their outcomes."""

import ssl

import pytest
import trio

from tests.wire.ca_files import Authority, Pair
from tests.wire.ports import EchoPort, LinesLog, echo_port, read_exactly
from tests.wire.tls.ssl_contexts import client_context
from trioetcd.wire.tls.factory import ClientTLS, ServerTLS, TLSSettings
from trioetcd.wire.tls.stream import TLSStream

type Client = trio.SSLStream[trio.abc.Stream] | TLSStream


def client_settings(authority: Authority, pair: Pair | None) -> TLSSettings:
    return TLSSettings(
        cert_file=pair.cert_file if pair else "",
        key_file=pair.key_file if pair else "",
        trusted_ca_file=authority.ca_file,
    )


def context_of(authority: Authority, pair: Pair | None) -> ssl.SSLContext:
    """A client that uses Python's `ssl`."""
    return client_context(client_settings(authority, pair))


async def connect(
    echo: EchoPort, client: ssl.SSLContext | ClientTLS, host: str = "127.0.0.1"
) -> Client:
    if isinstance(client, ClientTLS):
        return TLSStream(await echo.connect(), client.engine(host))
    return trio.SSLStream(await echo.connect(), client, server_hostname=host)


async def talk(
    server: ServerTLS,
    client: ssl.SSLContext | ClientTLS,
    log: LinesLog | None = None,
    host: str = "127.0.0.1",
) -> Client:
    """Connect, exchange an echo and disconnect; the closed stream keeps the negotiated values.

    Raises:
        trio.BrokenResourceError: one side has rejected the other.
    """
    async with echo_port(server, log) as echo:
        stream = await connect(echo, client, host)
        async with stream:
            await stream.do_handshake()
            await stream.send_all(b"hello")
            assert await read_exactly(stream, 2) in (b"1:", b"2:")
            assert await read_exactly(stream, 5) == b"hello"
            return stream


async def presented_certificate(settings: TLSSettings) -> bytes:
    """Return the certificate that a server with these settings presents in a handshake, as DER."""
    client = client_context(TLSSettings(skip_verify=True))
    async with echo_port(ServerTLS(settings, LinesLog())) as echo:
        stream = trio.SSLStream(await echo.connect(), client)
        await stream.do_handshake()  # in TLS 1.3 this ends before the server verifies the client
        certificate = stream.getpeercert(binary_form=True)
        await trio.aclose_forcefully(stream)
    return certificate


async def refusal(
    server: ServerTLS, client: ssl.SSLContext | ClientTLS, host: str = "127.0.0.1"
) -> tuple[str, str]:
    """The server's log message and the client's alert for a rejected connection."""
    log = LinesLog()
    async with echo_port(server, log) as echo:
        stream = await connect(echo, client, host)
        with pytest.raises(trio.BrokenResourceError) as heard:
            await greet(stream)
        await trio.testing.wait_all_tasks_blocked()
        assert echo.peers == []
    [said] = log.errors_of("rejected connection on client endpoint")
    cause = heard.value.__cause__
    return str(said), (cause.reason or "") if isinstance(cause, ssl.SSLError) else ""


async def greet(stream: Client) -> None:
    """With TLS 1.3 a client finishes before it is verified, and learns of a rejection later."""
    await stream.do_handshake()
    if not await stream.receive_some(1):
        raise trio.BrokenResourceError("closed without a greeting")
