"""Settings of TLS: files that change, versions, suites, and what cannot be used."""

import datetime
import os
import ssl
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
import trio
from cryptography import x509
from cryptography.hazmat.primitives import serialization

from tests.wire.ca_files import DAY, Authority
from tests.wire.ports import LinesLog
from tests.wire.tls.handshakes import (
    context_of,
    refusal,
    talk,
)
from tests.wire.tls.ssl_contexts import client_context
from trioetcd.wire.support.log import NullLog
from trioetcd.wire.tls.factory import ClientTLS, ServerTLS, TLSError, TLSSettings
from trioetcd.wire.tls.self_signed import self_signed
from trioetcd.wire.tls.settings import SUITES

NOW = datetime.datetime(2026, 1, 1, tzinfo=datetime.UTC)


# -- Files that change


@pytest.mark.slow
async def test_a_renewed_certificate_is_sent_to_the_next_client(
    authority: Authority, settings: TLSSettings
):
    log = LinesLog()
    server = ServerTLS(settings, log)
    client = context_of(authority, authority.issue("client"))

    async def serial() -> int:
        stream = await talk(server, client)
        der = stream.getpeercert(binary_form=True)
        return x509.load_der_x509_certificate(der).serial_number

    before = await serial()
    renewed = authority.issue("server")  # in the same files
    assert await serial() == renewed.certificate.serial_number != before
    assert log.lines == [("info", "reloaded certificates", {"cert": settings.cert_file})]


@pytest.mark.slow
async def test_a_new_authority_counts_from_the_next_handshake(
    authority: Authority, settings: TLSSettings, tmp_path: Path
):
    other = Authority(tmp_path, "other")
    server = ServerTLS(settings, NullLog())
    of_old = context_of(authority, authority.issue("old"))
    of_new = context_of(authority, other.issue("new"))
    await talk(server, of_old)
    other.write(settings.trusted_ca_file)
    await talk(server, of_new)
    said, _ = await refusal(server, of_old)
    assert said.endswith("certificate signed by unknown authority")


@pytest.mark.slow
@pytest.mark.parametrize("broken", [b"", b"garbage", b"-----BEGIN CERTIFICATE-----\nAAAA"])
async def test_a_broken_new_certificate_keeps_the_old_and_is_reported_once(
    authority: Authority, settings: TLSSettings, broken: bytes
):
    log = LinesLog()
    server = ServerTLS(settings, log)
    client = context_of(authority, authority.issue("client"))
    await trio.Path(settings.cert_file).write_bytes(broken)
    await talk(server, client)
    await talk(server, client)
    assert [(level, text) for level, text, _ in log.lines] == [
        ("warning", "failed to reload TLS files; kept old certificates")
    ]


@pytest.mark.slow
async def test_a_certificate_removed_and_put_back_is_reloaded(
    authority: Authority, settings: TLSSettings
):
    log = LinesLog()
    server = ServerTLS(settings, log)
    client = context_of(authority, authority.issue("client"))
    os.rename(settings.key_file, f"{settings.key_file}.away")
    await talk(server, client)
    assert log.errors_of("failed to reload TLS files; kept old certificates") == [
        f"open {settings.key_file}: no such file or directory"
    ]
    os.rename(f"{settings.key_file}.away", settings.key_file)
    await talk(server, client)
    assert log.lines[-1][1] == "reloaded certificates"


@pytest.mark.slow
async def test_a_certificate_ahead_of_its_key_waits_for_it(
    authority: Authority, settings: TLSSettings
):
    """Renewal writes two files; a handshake in between must not fail."""
    server = ServerTLS(settings, NullLog())
    client = context_of(authority, authority.issue("client"))
    new = authority.issue("renewed")
    os.replace(new.cert_file, settings.cert_file)
    await talk(server, client)
    os.replace(new.key_file, settings.key_file)
    stream = await talk(server, client)
    shown = x509.load_der_x509_certificate(stream.getpeercert(binary_form=True))
    assert shown.serial_number == new.certificate.serial_number


# -- Versions, suites, protocols


async def test_a_client_that_is_too_old_is_refused(authority: Authority, settings: TLSSettings):
    server = ServerTLS(replace(settings, min_version="TLS1.3"), NullLog())
    client = context_of(authority, authority.issue("client"))
    client.maximum_version = ssl.TLSVersion.TLSv1_2
    said, heard = await refusal(server, client)
    assert said == "tls: client offered only unsupported versions"
    assert heard == "TLSV1_ALERT_PROTOCOL_VERSION"


async def test_the_configured_suite_is_used(authority: Authority, settings: TLSSettings):
    suite = "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"
    server = ServerTLS(replace(settings, max_version="TLS1.2", cipher_suites=(suite,)), NullLog())
    stream = await talk(server, context_of(authority, authority.issue("client")))
    assert stream.cipher()[0] == SUITES[suite]


async def test_no_suite_in_common_is_refused(authority: Authority, settings: TLSSettings):
    suites = ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",)  # but the certificate is not RSA
    server = ServerTLS(replace(settings, max_version="TLS1.2", cipher_suites=suites), NullLog())
    said, _ = await refusal(server, context_of(authority, authority.issue("client")))
    assert said == "tls: no cipher suite supported by both client and server"


@pytest.mark.parametrize(
    ("offered", "chosen"),
    [
        (["h2"], "h2"),
        (["http/1.1"], "http/1.1"),
        (["http/1.1", "h2"], "h2"),
        (["other"], None),
        ([], None),
    ],
)
async def test_the_protocol_is_agreed_upon(
    authority: Authority, settings: TLSSettings, offered: list[str], chosen: str | None
):
    client = context_of(authority, authority.issue("client"))
    client.set_alpn_protocols(offered)
    stream = await talk(ServerTLS(settings, NullLog()), client)
    assert stream.selected_alpn_protocol() == chosen


# -- Settings that cannot be used


def broken_key(settings: TLSSettings) -> TLSSettings:
    Path(settings.key_file).write_text("no key")
    return settings


def broken_certificate(settings: TLSSettings) -> TLSSettings:
    Path(settings.cert_file).write_text("no certificate")
    return settings


def encrypted_key(settings: TLSSettings) -> TLSSettings:
    path = Path(settings.key_file)
    key = serialization.load_pem_private_key(path.read_bytes(), None)
    path.write_bytes(
        key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.BestAvailableEncryption(b"secret"),
        )
    )
    return settings


@pytest.mark.parametrize(
    ("spoil", "words"),
    [
        (lambda s: replace(s, cert_file="/none"), "open /none: no such file or directory"),
        (lambda s: replace(s, trusted_ca_file="/none"), "open /none: no such file or directory"),
        (lambda s: replace(s, crl_file="/none"), "open /none: no such file or directory"),
        (lambda s: replace(s, trusted_ca_file=s.key_file), "tls: no certificate found in "),
        (lambda s: replace(s, crl_file=s.key_file), "x509: malformed crl "),
        (lambda s: replace(s, key_file=""), "KeyFile and CertFile must both be present"),
        (lambda s: replace(s, cert_file="", key_file=""), "KeyFile and CertFile must both be"),
        (broken_key, "tls: failed to find any PEM data in key input"),
        (broken_certificate, "tls: failed to find any PEM data in certificate input"),
        (encrypted_key, "tls: cannot use "),
        (lambda s: replace(s, min_version="TLS1.1"), 'unexpected TLS version "TLS1.1"'),
        (lambda s: replace(s, cipher_suites=("X",)), 'unexpected TLS cipher suite "X"'),
    ],
)
def test_unusable_settings_are_refused_in_one_line(
    settings: TLSSettings, spoil: Callable[[TLSSettings], TLSSettings], words: str
):
    with pytest.raises(TLSError) as refusal:
        ServerTLS(spoil(settings), NullLog())
    assert str(refusal.value).startswith(words)
    assert "\n" not in str(refusal.value)


def test_a_client_needs_both_certificate_and_key(settings: TLSSettings):
    for name in ("cert_file", "key_file"):
        half = TLSSettings(**{name: getattr(settings, name)})
        with pytest.raises(TLSError, match="KeyFile and CertFile must both be present"):
            ClientTLS(half, NullLog())


def test_a_key_of_another_certificate_is_refused(authority: Authority, settings: TLSSettings):
    other = authority.issue("other")
    with pytest.raises(TLSError, match="tls: private key does not match public key"):
        ServerTLS(replace(settings, key_file=other.key_file), NullLog())


# -- auto-tls


async def test_a_self_signed_certificate_serves_and_is_used_again(tmp_path: Path):
    directory = tmp_path / "fixtures" / "client"
    files = self_signed(directory, ["127.0.0.1", "localhost"], 1, NOW)
    again = self_signed(directory, ["other"], 9, NOW)
    assert files == again == (str(directory / "cert.pem"), str(directory / "key.pem"))
    settings = TLSSettings(cert_file=files[0], key_file=files[1])
    client = client_context(TLSSettings(skip_verify=True))
    stream = await talk(ServerTLS(settings, NullLog()), client, host="anything")
    certificate = x509.load_der_x509_certificate(stream.getpeercert(binary_form=True))
    assert certificate.not_valid_after_utc == NOW + 365 * DAY
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert names.get_values_for_type(x509.DNSName) == ["localhost"]
    assert [str(ip) for ip in names.get_values_for_type(x509.IPAddress)] == ["127.0.0.1"]


def test_a_self_signed_key_is_for_its_owner_only(tmp_path: Path):
    _, key_file = self_signed(tmp_path, ["h"], 1, NOW)
    assert Path(key_file).stat().st_mode & 0o777 == 0o600
    assert sorted(path.name for path in tmp_path.iterdir()) == ["cert.pem", "key.pem"]


def test_an_incomplete_self_signed_pair_is_replaced(tmp_path: Path):
    (tmp_path / "key.pem").write_text("half")
    cert_file, key_file = self_signed(tmp_path, ["h"], 1, NOW)
    assert (tmp_path / "key.pem").read_text().startswith("-----BEGIN EC PRIVATE")
    ServerTLS(TLSSettings(cert_file=cert_file, key_file=key_file), NullLog())


@pytest.mark.parametrize("name", ["cert.pem", "key.pem"])
def test_damaged_self_signed_files_are_made_again(name, tmp_path):
    now = datetime.datetime.now(datetime.UTC)
    self_signed(tmp_path, ["localhost"], 1, now)
    whole = (tmp_path / name).read_bytes()
    flipped = whole[:60] + (b"A" if whole[60:61] != b"A" else b"B") + whole[61:]
    for damaged in (flipped, b"", b"junk", whole[:100]):
        (tmp_path / name).write_bytes(damaged)
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(
            *self_signed(tmp_path, ["localhost"], 1, now)
        )
        assert (tmp_path / name).read_bytes() != damaged
