"""Connects two TLS engines in memory."""

from trioetcd.wire.tls.engine import TLSEngine

VERSIONS = ["TLS1.2", "TLS1.3"]


def carry(client: TLSEngine, server: TLSEngine) -> None:
    """Move the output of each side to the other."""
    client_says, server_says = client.drain(), server.drain()
    if client_says:
        server.feed(client_says)
    if server_says:
        client.feed(server_says)


def join(client: TLSEngine, server: TLSEngine) -> None:
    done = [False, False]
    for _ in range(6):
        done = [client.do_handshake(), server.do_handshake()]
        carry(client, server)
    assert done == [True, True]
