"""Which certificates a port or a client accepts, and the errors for the others."""

import datetime
from dataclasses import replace
from pathlib import Path

import pytest
import trio
from cryptography.hazmat.primitives import serialization
from cryptography.x509.oid import ExtendedKeyUsageOID

from tests.wire.ca_files import DAY, Authority
from tests.wire.ports import echo_port, read_exactly
from tests.wire.tls.handshakes import (
    client_settings,
    connect,
    context_of,
    refusal,
    talk,
)
from trioetcd.wire.support.log import NullLog
from trioetcd.wire.tls.factory import ClientTLS, ServerTLS, TLSSettings

# -- Certificates of clients


@pytest.mark.slow
async def test_a_client_with_a_certificate_of_the_ca_is_known_by_its_common_name(
    authority: Authority, settings: TLSSettings
):
    client = context_of(authority, authority.issue("client", common_name="alice"))
    async with echo_port(ServerTLS(settings, NullLog())) as echo:
        stream = trio.SSLStream(await echo.connect(), client, server_hostname="127.0.0.1")
        async with stream:
            await read_exactly(stream, 2)
        [peer] = echo.peers
    assert peer.common_name == "alice"
    assert peer.secure
    assert peer.address == "memory"


@pytest.mark.parametrize("version", ["TLS1.2", "TLS1.3"])
async def test_a_client_without_a_certificate_is_told_that_one_is_needed(
    authority: Authority, settings: TLSSettings, version: str
):
    server = ServerTLS(replace(settings, max_version=version), NullLog())
    said, heard = await refusal(server, context_of(authority, None))
    assert said == "tls: client didn't provide a certificate"
    assert heard in ("TLSV13_ALERT_CERTIFICATE_REQUIRED", "SSLV3_ALERT_HANDSHAKE_FAILURE")


@pytest.mark.slow
async def test_without_a_ca_file_the_systems_authorities_are_trusted_also_after_a_reload(
    authority: Authority, settings: TLSSettings, monkeypatch: pytest.MonkeyPatch
):
    server = ServerTLS(settings, NullLog())
    pair = authority.issue("client")
    own = TLSSettings(cert_file=pair.cert_file, key_file=pair.key_file)
    async with echo_port(server) as echo:
        stream = await connect(echo, ClientTLS(own, NullLog()))
        with pytest.raises(trio.BrokenResourceError, match="signed by unknown authority"):
            await stream.do_handshake()
    monkeypatch.setenv("SSL_CERT_FILE", authority.ca_file)
    client = ClientTLS(own, NullLog())
    await talk(server, client)
    authority.issue("client")  # the same files, with another certificate
    await talk(server, client)


async def test_a_trusted_ca_alone_makes_certificates_required(
    authority: Authority, settings: TLSSettings
):
    server = ServerTLS(replace(settings, client_cert_auth=False), NullLog())
    said, _ = await refusal(server, context_of(authority, None))
    assert said == "tls: client didn't provide a certificate"


async def test_without_ca_and_client_cert_auth_every_client_is_accepted(
    authority: Authority, settings: TLSSettings
):
    server = ServerTLS(replace(settings, client_cert_auth=False, trusted_ca_file=""), NullLog())
    await talk(server, context_of(authority, None))


async def test_a_certificate_of_another_ca_is_refused(
    authority: Authority, settings: TLSSettings, tmp_path: Path
):
    stranger = Authority(tmp_path, "other").issue("stranger")
    said, heard = await refusal(ServerTLS(settings, NullLog()), context_of(authority, stranger))
    assert said == (
        "tls: failed to verify certificate: x509: certificate signed by unknown authority"
    )
    assert heard == "TLSV1_ALERT_UNKNOWN_CA"


@pytest.mark.parametrize(
    ("begins", "ends"), [(-3 * DAY, -DAY), (DAY, 3 * DAY)], ids=["expired", "not yet valid"]
)
async def test_a_certificate_is_rejected_outside_its_validity(
    authority: Authority,
    settings: TLSSettings,
    begins: datetime.timedelta,
    ends: datetime.timedelta,
):
    late = authority.issue("late", begins=begins, ends=ends)
    said, _ = await refusal(ServerTLS(settings, NullLog()), context_of(authority, late))
    assert said == (
        "tls: failed to verify certificate: x509: certificate has expired or is not yet valid"
    )


async def test_a_certificate_for_servers_only_is_rejected_from_a_client(
    authority: Authority, settings: TLSSettings
):
    server_only = authority.issue("wrong", usages=(ExtendedKeyUsageOID.SERVER_AUTH,))
    said, _ = await refusal(ServerTLS(settings, NullLog()), context_of(authority, server_only))
    assert said.endswith("x509: certificate specifies an incompatible key usage")


async def test_an_authority_need_not_be_a_root(authority: Authority, settings: TLSSettings):
    """As in Go, any certificate in the CA file may end a chain."""
    client = authority.issue("client", common_name="alice")
    server = ServerTLS(replace(settings, trusted_ca_file=client.cert_file), NullLog())
    await talk(server, context_of(authority, client))


# -- Names


@pytest.mark.parametrize(("name", "is_accepted"), [("alice", True), ("bob", True), ("eve", False)])
async def test_only_allowed_common_names_are_accepted(
    authority: Authority, settings: TLSSettings, name: str, is_accepted: bool
):
    server = ServerTLS(replace(settings, allowed_cn=("alice", "bob")), NullLog())
    client = context_of(authority, authority.issue("client", common_name=name))
    if is_accepted:
        await talk(server, client)
    else:
        said, _ = await refusal(server, client)
        assert said == "client certificate authentication failed"


@pytest.mark.parametrize(
    ("hosts", "allowed", "is_accepted"),
    [
        (("a.example.org",), ("a.example.org",), True),
        (("*.example.org",), ("a.example.org",), True),
        (("b.example.org",), ("x", "b.example.org"), True),
        (("10.0.0.1",), ("10.0.0.1",), True),
        (("b.example.org",), ("a.example.org",), False),
        ((), ("a.example.org",), False),
    ],
)
async def test_only_allowed_hostnames_are_accepted(
    authority: Authority,
    settings: TLSSettings,
    hosts: tuple[str, ...],
    allowed: tuple[str, ...],
    is_accepted: bool,
):
    server = ServerTLS(replace(settings, allowed_hostname=allowed), NullLog())
    # The CN names an allowed host, which does not count.
    pair = authority.issue("client", common_name="a.example.org", hosts=hosts)
    if is_accepted:
        await talk(server, context_of(authority, pair))
    else:
        said, _ = await refusal(server, context_of(authority, pair))
        assert said == "client certificate authentication failed"


async def test_a_server_with_another_name_is_refused(authority: Authority, settings: TLSSettings):
    client = ClientTLS(client_settings(authority, authority.issue("client")), NullLog())
    async with echo_port(ServerTLS(settings, NullLog())) as echo:
        stream = await connect(echo, client, "elsewhere")
        with pytest.raises(trio.BrokenResourceError, match="not elsewhere"):
            await stream.do_handshake()


async def test_a_client_may_skip_the_verification(authority: Authority, settings: TLSSettings):
    pair = authority.issue("client")
    careless = TLSSettings(cert_file=pair.cert_file, key_file=pair.key_file, skip_verify=True)
    client = ClientTLS(careless, NullLog())
    await talk(ServerTLS(settings, NullLog()), client, host="elsewhere")


async def test_a_client_sends_its_client_certificate_if_it_has_one(
    authority: Authority, settings: TLSSettings
):
    server = ServerTLS(replace(settings, allowed_cn=("client",)), NullLog())
    shown = authority.issue("shown", common_name="client")
    both = replace(settings, client_cert_file=shown.cert_file, client_key_file=shown.key_file)
    await talk(server, ClientTLS(both, NullLog()))
    said, _ = await refusal(server, ClientTLS(settings, NullLog()))
    assert said == "client certificate authentication failed"


# -- Revocation


@pytest.mark.slow
@pytest.mark.parametrize("encoding", [serialization.Encoding.PEM, serialization.Encoding.DER])
async def test_a_revoked_certificate_is_refused(
    authority: Authority,
    settings: TLSSettings,
    tmp_path: Path,
    encoding: serialization.Encoding,
):
    good, bad = authority.issue("good"), authority.issue("bad")
    crl_file = str(tmp_path / "crl")
    authority.revoke(crl_file, bad, encoding=encoding)
    server = ServerTLS(replace(settings, crl_file=crl_file), NullLog())
    await talk(server, context_of(authority, good))
    said, _ = await refusal(server, context_of(authority, bad))
    assert said == f"transport: certificate serial {bad.certificate.serial_number:x} revoked"


async def test_a_certificate_is_refused_once_it_has_been_revoked(
    authority: Authority, settings: TLSSettings, tmp_path: Path
):
    pair = authority.issue("client")
    crl_file = str(tmp_path / "crl")
    authority.revoke(crl_file)
    server = ServerTLS(replace(settings, crl_file=crl_file), NullLog())
    await talk(server, context_of(authority, pair))
    authority.revoke(crl_file, pair)
    said, _ = await refusal(server, context_of(authority, pair))
    assert said.endswith("revoked")
