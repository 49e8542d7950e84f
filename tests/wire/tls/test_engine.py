"""The TLS engine: a client and a server, joined in memory."""

import random
import ssl
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from tests.wire.ca_files import Authority
from tests.wire.tls.engine_pair import VERSIONS, carry, join
from tests.wire.tls.ssl_contexts import StdlibPeer, client_context, server_context
from trioetcd.wire.support.log import NullLog
from trioetcd.wire.tls.engine import TLSEngine
from trioetcd.wire.tls.errors import TLSFailure
from trioetcd.wire.tls.factory import ClientTLS, ServerTLS, TLSSettings
from trioetcd.wire.tls.records import PublicBuffers, clear_errors_publicly
from trioetcd.wire.tls.settings import RECORD_BYTES

type Pair = tuple[TLSEngine, TLSEngine]


class Engines:
    """Makes a client's and a server's engine that trust each other's CA."""

    def __init__(self, directory: Path) -> None:
        self.authority = Authority(directory)
        server, client = self.authority.issue("server"), self.authority.issue("client")
        self.server = TLSSettings(
            cert_file=server.cert_file,
            key_file=server.key_file,
            trusted_ca_file=self.authority.ca_file,
        )
        self.client = TLSSettings(
            cert_file=client.cert_file,
            key_file=client.key_file,
            trusted_ca_file=self.authority.ca_file,
        )

    def pair(self, version: str = "TLS1.3", server_name: str = "localhost") -> Pair:
        server = ServerTLS(replace(self.server, max_version=version), NullLog())
        return ClientTLS(self.client, NullLog()).engine(server_name), server.engine()


@pytest.fixture(params=["installed", "untested"])
def engines(request, monkeypatch, tmp_path: Path) -> Engines:
    """With the installed release of pyOpenSSL, and as if that release had not been tested."""
    if request.param == "untested":
        monkeypatch.setattr("trioetcd.wire.tls.engine.buffers_of", PublicBuffers)
        monkeypatch.setattr("trioetcd.wire.tls.engine.clear_errors", clear_errors_publicly)
    return Engines(tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("version", VERSIONS)
def test_both_sides_agree_and_know_each_other(engines: Engines, version: str):
    client, server = engines.pair(version)
    join(client, server)
    assert client.alpn == server.alpn == "h2"
    assert server.peer_names.dns_names == client.peer_names.dns_names == ("localhost",)
    assert server.peer_names.ip_addresses == ("127.0.0.1",)
    assert server.peer_chain()[0] == ssl.PEM_cert_to_DER_cert(
        Path(engines.client.cert_file).read_text()
    )


@pytest.mark.slow
@pytest.mark.parametrize("version", VERSIONS)
def test_both_sides_work_with_pythons_ssl(engines: Engines, version: str):
    client, server = engines.pair(version)
    other_client = StdlibPeer(client_context(engines.client), "localhost")
    other_server = StdlibPeer(server_context(replace(engines.server, max_version=version)))
    for ours, other in ((server, other_client), (client, other_server)):
        join(ours, other)
        ours.write(b"ours")
        other.write(b"theirs")
        carry(ours, other)
        assert (ours.read(100), other.read(100)) == (b"theirs", b"ours")


@pytest.mark.parametrize("version", VERSIONS)
def test_data_arrives_intact_however_the_records_are_split(engines: Engines, version: str):
    client, server = engines.pair(version)
    join(client, server)
    said = bytes(range(256)) * 256
    client.write(said)
    sent = client.drain()
    heard = b""
    for start in range(0, len(sent), 1000):
        server.feed(sent[start : start + 1000])
        while data := server.read(777):
            assert len(data) <= 777
            heard += data
    assert heard == said
    assert server.read(1) is None


def test_the_rest_of_a_record_may_look_like_the_header_of_one(engines: Engines):
    """By chance its fourth and fifth byte may be the length of all that follows them."""
    client, server = engines.pair()
    join(client, server)
    client.write(bytes(RECORD_BYTES))
    first = client.drain()
    overhead = len(first) - RECORD_BYTES
    sizes = {
        cut: int.from_bytes(first[cut + 3 : cut + 5], "big") + 5 - len(first[cut:]) - overhead
        for cut in range(100, 1000)
    }
    cut, size = next((cut, size) for cut, size in sizes.items() if 0 < size <= RECORD_BYTES)
    client.write(bytes(size))
    server.feed(first[:cut])
    assert server.read(1 << 20) is None
    server.feed(first[cut:] + client.drain())
    assert len(server.read(1 << 20) or b"") == RECORD_BYTES + size


@pytest.mark.parametrize("seed", range(5))
def test_an_engine_that_is_drained_has_nothing_to_read(engines: Engines, seed: int):
    client, server = engines.pair()
    join(client, server)
    rng = random.Random(seed)
    sizes = [rng.choice((1, 100, 5000, RECORD_BYTES)) for _ in range(30)]
    for size in sizes:
        client.write(bytes(size))
    client.close()
    sent, heard, data = client.drain(), 0, None
    while sent:
        cut = rng.choice((1, 27, 122, 3000, 40_000))
        server.feed(sent[:cut])
        sent = sent[cut:]
        while data := server.read(rng.choice((100, 5000, 1 << 20))):
            heard += len(data)
            if server.is_drained:
                break
    assert (heard, data) == (sum(sizes), b"")


def test_all_received_records_are_read_at_once(engines: Engines):
    client, server = engines.pair()
    join(client, server)
    client.write(bytes(3 * RECORD_BYTES))
    client.write(b"more")
    carry(client, server)
    assert len(server.read(1 << 20) or b"") == 3 * RECORD_BYTES + 4


@pytest.mark.parametrize("version", VERSIONS)
def test_after_its_closing_alert_a_side_still_reads(engines: Engines, version: str):
    """Including data that arrived before the closing alert was sent."""
    client, server = engines.pair(version)
    join(client, server)
    server.write(b"early, ")
    carry(client, server)
    client.write(b"last words")
    client.close()
    carry(client, server)
    assert server.read(100) == b"last words"
    assert server.read(100) == b""
    assert server.read(100) == b""
    server.write(b"late")
    server.close()
    carry(client, server)
    assert client.read(3) == b"ear"
    assert (client.read(100) or b"") + (client.read(100) or b"") == b"ly, late"
    assert client.read(100) == b""


@pytest.mark.parametrize(
    "spoil",
    [lambda sent: bytes(len(sent)), lambda sent: sent[:-1] + bytes([sent[-1] ^ 1])],
    ids=["no record", "another tag"],
)
def test_a_tampered_record_is_rejected_with_an_alert(
    engines: Engines, spoil: Callable[[bytes], bytes]
):
    client, server = engines.pair()
    join(client, server)
    client.write(b"good")
    good = client.drain()
    client.write(b"bad")
    server.feed(good + spoil(client.drain()))
    assert server.read(100) == b"good"
    for _ in range(2):
        with pytest.raises(TLSFailure, match="tls: "):
            server.read(100)
    client.feed(server.drain())
    with pytest.raises(TLSFailure, match=r"^(remote error: )?tls: "):
        client.read(100)


def test_a_client_refuses_a_certificate_for_another_name(engines: Engines):
    client, server = engines.pair(server_name="other.example.org")
    with pytest.raises(TLSFailure, match="tls: failed to verify certificate: x509: "):
        join(client, server)
    carry(client, server)
    with pytest.raises(TLSFailure, match="remote error: tls: bad certificate"):
        server.do_handshake()


def test_closing_before_the_end_of_the_handshake_does_nothing(engines: Engines):
    client, server = engines.pair()
    client.do_handshake()
    assert client.drain()
    client.close()
    server.close()
    assert (client.drain(), server.drain()) == (b"", b"")
