"""The checks of a peer inside the handshake, in both directions, and the reloading of files."""

import os
import ssl
import weakref
from dataclasses import replace
from pathlib import Path

import pytest
from OpenSSL import SSL

from tests.wire.certificates import forge as f
from tests.wire.certificates.cases import CASES, Case
from tests.wire.ports import LinesLog
from tests.wire.tls.engine_pair import VERSIONS, carry, join
from tests.wire.tls.ssl_contexts import StdlibPeer, client_context, server_context
from trioetcd.wire.support.log import NullLog
from trioetcd.wire.tls import endpoint, files
from trioetcd.wire.tls.engine import TLSEngine
from trioetcd.wire.tls.errors import PeerRefused, TLSError, TLSFailure
from trioetcd.wire.tls.factory import DEPRECATED, ClientTLS, DeprecationLog, ServerTLS, TLSSettings

CA = f.authority("CA")
OTHER_CA = f.authority("other CA")
NOT_VERIFIED = "tls: failed to verify certificate: x509: "
BAD_CERTIFICATE = "remote error: tls: bad certificate"


@pytest.fixture
def settings(tmp_path: Path) -> TLSSettings:
    """Of a member: valid for both sides of a connection."""
    ca_file = f.write_certificates(tmp_path / "ca.pem", [CA])
    trusting = TLSSettings(trusted_ca_file=ca_file)
    return presenting(trusting, f.make("member", CA, f.names()))


def presenting(settings: TLSSettings, own: f.Issued) -> TLSSettings:
    folder = Path(settings.trusted_ca_file).parent
    cert_file, key_file = own.write(folder, f"{own.serial:x}"[:20])
    return replace(settings, cert_file=cert_file, key_file=key_file)


class Checker:
    """The side that checks its peer: a port, or a member that dials."""

    def __init__(self, side: str, settings: TLSSettings) -> None:
        self.log, self._is_port = LinesLog(), side == "port"
        self._tls = (ServerTLS if self._is_port else ClientTLS)(settings, self.log)

    def outcome(self, peer: TLSSettings) -> tuple[str, str]:
        """Our error and the peer's; both are empty if the peer is accepted."""
        peer = replace(peer, skip_verify=True)
        if self._is_port:
            return outcome(self._tls.engine(), ClientTLS(peer, NullLog()).engine("localhost"))
        other = ServerTLS(replace(peer, trusted_ca_file=""), NullLog())
        return outcome(self._tls.engine("localhost"), other.engine())

    def error(self, peer: TLSSettings) -> str:
        return self.outcome(peer)[0]

    @property
    def warnings(self) -> list[str]:
        return [message for level, message, _ in self.log.lines if level == "warning"]


def outcome(ours: TLSEngine, peer: TLSEngine | StdlibPeer) -> tuple[str, str]:
    try:
        join(ours, peer)
    except TLSFailure as error:
        carry(ours, peer)
        with pytest.raises((TLSFailure, ssl.SSLError)) as alert:
            _ = peer.do_handshake() and peer.read(1)
        return str(error), str(alert.value)
    return "", ""


both_sides = pytest.mark.parametrize("side", ["port", "dialer"])


@pytest.mark.slow
@pytest.mark.parametrize("case", CASES, ids=lambda case: case.title)
def test_the_certificate_table_holds_in_handshakes(settings: TLSSettings, case: Case):
    """scripts/versions.sh runs this with the oldest `cryptography`, which brings its OpenSSL."""
    sent, trusted = case.make()
    f.write_certificates(Path(settings.trusted_ca_file), trusted)
    peer = presenting(settings, sent)
    accepted = [not Checker(side, settings).error(peer) for side in ("port", "dialer")]
    assert tuple(accepted) == case.verdicts()


# -- Alerts


@both_sides
@pytest.mark.parametrize("version", VERSIONS)
def test_a_rejected_peer_receives_an_alert(settings: TLSSettings, side: str, version: str):
    checker = Checker(side, replace(settings, max_version=version))
    expired = f.make("expired", CA, f.names(), begins=-9 * f.DAY, ends=-f.DAY)
    assert checker.outcome(presenting(settings, expired)) == (
        f"{NOT_VERIFIED}certificate has expired or is not yet valid",
        "remote error: tls: expired certificate",
    )
    assert checker.outcome(presenting(settings, f.make("stranger", OTHER_CA, f.names()))) == (
        f"{NOT_VERIFIED}certificate signed by unknown authority",
        "remote error: tls: unknown certificate authority",
    )


@pytest.mark.parametrize("version", VERSIONS)
def test_other_libraries_understand_the_alert(settings: TLSSettings, version: str):
    strict = replace(settings, allowed_cn=("other",), max_version=version)
    client = StdlibPeer(client_context(settings), "localhost")
    assert "BAD_CERTIFICATE" in outcome(ServerTLS(strict, NullLog()).engine(), client)[1]
    server = StdlibPeer(server_context(settings))
    assert "BAD_CERTIFICATE" in outcome(ClientTLS(strict, NullLog()).engine("localhost"), server)[1]


@pytest.mark.parametrize(
    "suite", ["TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"]
)
@pytest.mark.skipif(not hasattr(SSL.Context, "set_tls13_ciphersuites"), reason="older pyOpenSSL")
def test_the_alert_is_encrypted_with_the_agreed_suite(settings: TLSSettings, suite: str):
    client = ClientTLS(settings, NullLog())
    client._endpoint._context.set_tls13_ciphersuites(suite.encode())
    server = ServerTLS(replace(settings, allowed_cn=("other",)), NullLog())
    assert outcome(server.engine(), client.engine("localhost"))[1] == BAD_CERTIFICATE


@pytest.mark.parametrize("version", VERSIONS)
def test_a_client_without_a_certificate_is_rejected(settings: TLSSettings, version: str):
    checker = Checker("port", replace(settings, max_version=version))
    error, alert = checker.outcome(TLSSettings())
    assert error == "tls: client didn't provide a certificate"
    assert alert.endswith(("tls: certificate required", "tls: handshake failure"))


def test_a_rejected_clients_data_is_never_read(settings: TLSSettings):
    """With TLS 1.3 it arrives together with the certificate."""
    server = ServerTLS(replace(settings, allowed_cn=("other",)), NullLog()).engine()
    client = ClientTLS(settings, NullLog()).engine("localhost")
    while not client.do_handshake():
        server.feed(client.drain())
        server.do_handshake()
        client.feed(server.drain())
    client.write(b"request")
    server.feed(client.drain())
    assert server.read(100) is None
    for call in (server.do_handshake, server.do_handshake, lambda: server.read(100)):
        with pytest.raises(PeerRefused):
            call()


@both_sides
def test_a_bug_in_the_verification_rejects_the_peer(
    settings: TLSSettings, side: str, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(endpoint, "verify_chain", None)
    error, alert = Checker(side, settings).outcome(settings)
    assert error.startswith("tls: the certificate cannot be verified: TypeError")
    assert alert == BAD_CERTIFICATE


@pytest.mark.slow
@pytest.mark.parametrize("version", VERSIONS)
def test_an_extension_that_openssl_cannot_parse_breaks_no_connection(
    settings: TLSSettings, version: str
):
    """OpenSSL leaves an error in the thread's queue, which all connections share."""
    port = ServerTLS(replace(settings, max_version=version), NullLog())
    client, server = ClientTLS(settings, NullLog()).engine("localhost"), port.engine()
    join(client, server)
    client.write(b"request")
    record = client.drain()
    middle = f.authority("middle", CA, f.extension("2.16.840.1.113730.1.1", b"no ASN.1"))
    odd = presenting(settings, f.make("odd", middle, f.names()).with_others(middle))
    for side in ("port", "dialer"):
        assert not Checker(side, replace(settings, max_version=version)).error(odd)
        server.feed(record[:1])
        record = record[1:]
        assert server.read(100) is None
    server.feed(record)
    assert server.read(100) == b"request"


@pytest.mark.slow
def test_the_number_of_a_peers_certificates_is_limited(settings: TLSSettings):
    many = f.make("leaf", CA).with_others(*[CA] * endpoint.MAX_PEER_CERTIFICATES)
    assert Checker("port", settings).error(presenting(settings, many)).endswith("the limit is 128")


# -- Restrictions


@both_sides
@pytest.mark.parametrize("skip_verify", [False, True])
@pytest.mark.parametrize("allowed", [{"allowed_cn": ("b",)}, {"allowed_hostname": ("b.org",)}])
def test_only_allowed_names_are_accepted(
    settings: TLSSettings, side: str, allowed: dict, skip_verify: bool
):
    checker = Checker(side, replace(settings, skip_verify=skip_verify, **allowed))
    assert checker.outcome(settings) == (
        "client certificate authentication failed",
        BAD_CERTIFICATE,
    )
    assert not checker.error(presenting(settings, f.make("b", CA, f.names("localhost", "b.org"))))
    with_nul = f.make("b\0", CA, f.names("localhost", "b.org\0.a.org"))
    assert checker.error(presenting(settings, with_nul))


@both_sides
@pytest.mark.parametrize(
    "restriction", [{"min_version": "TLS1.3"}, {"cipher_suites": ("TLS_AES_128_GCM_SHA256",)}]
)
def test_tls_1_2_is_off_if_only_tls_1_3_or_its_suites_are_named(
    settings: TLSSettings, side: str, restriction: dict
):
    strict = replace(settings, **restriction)
    assert not Checker(side, strict).error(settings)
    old = replace(settings, max_version="TLS1.2")
    client, server = (old, strict) if side == "port" else (strict, old)
    with pytest.raises(TLSFailure, match="client offered only unsupported versions"):
        join(
            ClientTLS(client, NullLog()).engine("localhost"), ServerTLS(server, NullLog()).engine()
        )


def test_suites_of_tls_1_3_are_unusable_with_tls_1_2_alone(settings: TLSSettings):
    unusable = replace(settings, max_version="TLS1.2", cipher_suites=("TLS_AES_128_GCM_SHA256",))
    with pytest.raises(TLSError, match="no usable cipher suite"):
        ServerTLS(unusable, NullLog())


@pytest.mark.parametrize(("cipher", "is_default"), [("CBC_SHA", True), ("CBC_SHA256", False)])
def test_the_default_suites_are_etcds(settings: TLSSettings, cipher: str, is_default: bool):
    suite = f"TLS_ECDHE_ECDSA_WITH_AES_128_{cipher}"
    client = replace(settings, max_version="TLS1.2", cipher_suites=(suite,))
    assert (Checker("port", settings).error(client) == "") is is_default


@pytest.mark.filterwarnings("ignore::DeprecationWarning")  # of get_client_ca_list
@pytest.mark.parametrize("version", VERSIONS)
def test_a_port_names_its_current_cas(settings: TLSSettings, version: str):
    server = ServerTLS(replace(settings, max_version=version), NullLog())
    odd = f.authority(f.distinguished_name(f.attribute(f.CN, "*", f.PRINTABLE)))
    for trusted in ([CA], [CA, odd, OTHER_CA]):
        f.write_certificates(Path(settings.trusted_ca_file), trusted)
        client, port = ClientTLS(settings, NullLog()).engine("localhost"), server.engine()
        join(client, port)
        named = [name.der() for name in client._ssl.get_client_ca_list()]
        assert named == [one.subject for one in trusted]


def test_a_port_with_too_many_cas_to_name_works(settings: TLSSettings):
    many = [f.authority(f"{number} {'x' * 9000}") for number in range(8)]
    f.write_certificates(Path(settings.trusted_ca_file), [CA, *many])
    assert not Checker("port", settings).error(settings)


@pytest.mark.parametrize("version", VERSIONS)
def test_no_session_is_resumed(settings: TLSSettings, version: str):
    server = ServerTLS(replace(settings, max_version=version), NullLog())
    context, session = client_context(settings), None
    for _ in range(2):
        client = StdlibPeer(context, "localhost", session)
        join(client, server.engine())
        client.read(1)  # session tickets
        assert not client.ssl.session_reused
        session = client.ssl.session


# -- Revocation and reloading


@both_sides
@pytest.mark.parametrize("broken", ["trusted_ca_file", "cert_file", "key_file"])
def test_a_revocation_counts_while_another_file_is_unusable(
    settings: TLSSettings, tmp_path: Path, side: str, broken: str
):
    middle, crl = f.authority("middle", CA), tmp_path / "crl"
    user = f.make("user", middle, f.names()).with_others(middle)
    peer = presenting(settings, user)
    crl.write_bytes(f.revocation_list(CA))
    checker = Checker(side, replace(settings, crl_file=str(crl)))
    Path(getattr(settings, broken)).write_bytes(b"")
    assert not checker.error(peer)
    for revoked in (user, middle):
        crl.write_bytes(f.revocation_list(CA) + f.revocation_list(CA, revoked))
        error = f"transport: certificate serial {revoked.serial:x} revoked"
        assert checker.outcome(peer) == (error, BAD_CERTIFICATE)
    assert checker.warnings == [endpoint.KEPT_OLD]


@both_sides
def test_a_ca_is_removed_while_the_key_pair_is_unusable(settings: TLSSettings, side: str):
    peer = presenting(settings, f.make("peer", CA, f.names()))
    checker = Checker(side, settings)
    os.unlink(settings.key_file)
    f.write_certificates(Path(settings.trusted_ca_file), [OTHER_CA])
    assert checker.error(peer).endswith("unknown authority")


@both_sides
@pytest.mark.parametrize("contents", [None, b"", b"garbage"])
def test_all_peers_are_rejected_while_the_revocation_list_is_unusable(
    settings: TLSSettings, tmp_path: Path, side: str, contents: bytes | None
):
    crl = tmp_path / "crl"
    crl.write_bytes(f.revocation_list(CA))
    checker = Checker(side, replace(settings, crl_file=str(crl)))
    crl.unlink() if contents is None else crl.write_bytes(contents)
    assert str(crl) in checker.error(settings)
    assert str(crl) in checker.error(settings)
    assert checker.warnings == [endpoint.CRL_UNUSABLE]
    crl.write_bytes(f.revocation_list(CA))
    assert not checker.error(settings)


def test_a_failed_read_is_repeated_although_the_file_is_unchanged(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    def too_many_files(name: str) -> files.File:
        raise TLSError("too many open files")

    path = tmp_path / "file"
    path.write_bytes(b"old")
    reloading = files.Reloading([str(path)], lambda file: file.data, NullLog(), "")
    path.write_bytes(b"newer")
    with monkeypatch.context() as patch:
        patch.setattr(files, "read_file", too_many_files)
        assert reloading.refresh() == b"old"
    assert reloading.refresh() == b"newer"


@pytest.mark.slow
def test_an_endless_file_is_refused(settings: TLSSettings):
    with pytest.raises(TLSError, match="/dev/zero is larger than 64 MiB"):
        ServerTLS(replace(settings, trusted_ca_file="/dev/zero"), NullLog())


# -- Warnings


@pytest.mark.slow
def test_a_member_warns_once_of_each_certificate_that_etcd_36_rejects(settings: TLSSettings):
    log = LinesLog()
    shared = DeprecationLog(log)
    own = presenting(settings, f.make("own", CA, f.names(), serial=-2))
    peer = presenting(settings, f.make("peer", CA, f.names(), f.key_id(b"a", True), serial=-1))
    port, dialer = ServerTLS(own, log, shared), ClientTLS(own, log, shared)
    for _ in range(2):
        join(ClientTLS(peer, NullLog()).engine("localhost"), port.engine())
        join(dialer.engine("localhost"), ServerTLS(peer, NullLog()).engine())
    assert [(text, fields["certificate"], fields["reason"]) for _, text, fields in log.lines] == [
        (DEPRECATED, "own", "the serial number is negative"),
        (
            DEPRECATED,
            "peer",
            "the serial number is negative; subjectKeyIdentifier is marked critical",
        ),
    ]


def test_an_engine_is_freed_without_the_garbage_collector(settings: TLSSettings):
    ends = (
        ClientTLS(settings, NullLog()).engine("localhost"),
        ServerTLS(settings, NullLog()).engine(),
    )
    join(*ends)
    references = [weakref.ref(one) for end in ends for one in (end, end._ssl)]
    del ends
    assert [reference() for reference in references] == [None] * 4
