"""PEM files as people save them: they work, or the error names the cause."""

import ssl
import subprocess
import textwrap
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
import trio
from cryptography.hazmat.primitives import serialization

from tests.prerequisites import require_program
from tests.wire.ca_files import Authority
from tests.wire.certificates import forge
from tests.wire.certificates.forge import authority, key_pem
from tests.wire.tls.handshakes import presented_certificate
from trioetcd.actors.auth.jwt_tokens import JWTTokens
from trioetcd.actors.auth.tokens import JWTSettings
from trioetcd.wire.certificates.certificate import certificates_in
from trioetcd.wire.certificates.keys import private_key_in
from trioetcd.wire.certificates.pem import flaw_of
from trioetcd.wire.support.log import NullLog
from trioetcd.wire.tls.factory import ClientTLS, ServerTLS, TLSError, TLSSettings

READABLE: dict[str, Callable[[str], bytes]] = {
    "as it was": str.encode,
    "a byte order mark": lambda text: b"\xef\xbb\xbf" + text.encode(),
    "CRLF": lambda text: text.replace("\n", "\r\n").encode(),
    "trailing blanks": lambda text: text.replace("\n", "  \n").encode(),
    "empty lines": lambda text: text.replace("\n", "\n\n").encode(),
    "empty lines with CRLF and blanks": lambda text: text.replace("\n", "\r\n \r\n").encode(),
    "lines before": lambda text: f"\nsubject=CN = a\n\n{text}".encode(),
    "no final line break": lambda text: text.rstrip().encode(),
}
FLAWED: dict[str, tuple[Callable[[str], bytes], str]] = {
    "indented": (lambda text: textwrap.indent(text, "    ").encode(), "has spaces before -----BEG"),
    "in quotes": (lambda text: f'"{text}"'.encode(), "has other characters before -----BEGIN"),
    "UTF-16": (lambda text: text.encode("utf-16"), "is saved as UTF-16"),
    "UTF-16 without a mark": (lambda text: text.encode("utf-16-be"), "is saved as UTF-16"),
    "of JSON": (lambda text: text.replace("\n", "\\n").encode(), r"has \n written out"),
    "on one line": (lambda text: text.replace("\n", " ").encode(), "has no line breaks"),
    "cut short": (lambda text: text[: len(text) // 2].encode(), "is cut short"),
    "not base64": (lambda text: text.replace("\nM", "\n?").encode(), "has a block that is not"),
    "empty": (lambda text: b"\n", "is empty"),
    "DER": (lambda text: b"\x30\x82\x01\x02", "is DER, not PEM"),
    "a private key in DER": (
        lambda text: b"\x30\x77\x02\x01\x01\x04\x20",
        "is DER, not PEM: `openssl pkey ",
    ),
    "PKCS#12": (
        lambda text: b"\x30\x82\x03\x9c\x02\x01\x03\x30\x82",
        "is PKCS#12, not PEM: `openssl pkcs12 ",
    ),
    "PKCS#7": (
        lambda text: b"\x30\x82\x01\x34\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07\x02",
        "is PKCS#7, not PEM: `openssl pkcs7 ",
    ),
    "PKCS#7 in PEM": (
        lambda text: b"text\n-----BEGIN PKCS7-----\nMIIB\n-----END PKCS7-----\n",
        "is PKCS#7, not PEM: `openssl pkcs7 ",
    ),
    "a Java keystore": (
        lambda text: b"\xfe\xed\xfe\xed\0\0",
        "is a Java keystore, not PEM: `keytool ",
    ),
    "something else": (lambda text: b"hello", "has no line that begins with -----BEGIN"),
}


@pytest.fixture
def settings(tmp_path: Path) -> TLSSettings:
    authority = Authority(tmp_path)
    server = authority.issue("server")
    return TLSSettings(
        cert_file=server.cert_file, key_file=server.key_file, trusted_ca_file=authority.ca_file
    )


def rewritten(name: str, change: Callable[[str], bytes]) -> str:
    Path(name).write_bytes(change(Path(name).read_text()))
    return name


@pytest.mark.parametrize("change", READABLE.values(), ids=READABLE)
@pytest.mark.parametrize("field", ["cert_file", "key_file", "trusted_ca_file"])
def test_files_that_differ_in_their_blanks_are_used(
    settings: TLSSettings, field: str, change: Callable[[str], bytes]
):
    name = rewritten(getattr(settings, field), change)
    ServerTLS(settings, NullLog())
    assert flaw_of(Path(name).read_bytes()) == ""


@pytest.mark.parametrize("asks", [True, False], ids=["asks", "does not ask"])
@pytest.mark.parametrize("key_first", [True, False], ids=["key first", "key last"])
def test_one_file_may_hold_all(settings: TLSSettings, tmp_path: Path, key_first: bool, asks: bool):
    """Certificate, key and authority, with what openssl writes around them."""
    certificate, key = (Path(name).read_text() for name in (settings.cert_file, settings.key_file))
    key = "-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n" + key
    parts = [f"Certificate:\n    Data:\n{certificate}", Path(settings.trusted_ca_file).read_text()]
    file = tmp_path / "all.pem"
    file.write_text("".join([key, *parts] if key_first else [*parts, key]))
    name = str(file)
    combined = TLSSettings(cert_file=name, key_file=name, trusted_ca_file=name if asks else "")
    assert trio.run(presented_certificate, combined) == ssl.PEM_cert_to_DER_cert(certificate)


def test_what_openssl_adds_to_a_certificate_does_not_matter(settings: TLSSettings):
    path = Path(settings.trusted_ca_file)
    words = [
        require_program("openssl"),
        "x509",
        "-in",
        str(path),
        "-trustout",
        "-addtrust",
        "clientAuth",
    ]
    done = subprocess.run(words, check=True, capture_output=True, timeout=30)
    assert b"BEGIN TRUSTED CERTIFICATE" in done.stdout
    before = certificates_in(path.read_bytes())
    assert certificates_in(done.stdout) == before != []


@pytest.mark.slow
@pytest.mark.parametrize("asks", [True, False], ids=["asks", "does not ask"])
@pytest.mark.parametrize("form", ["PKCS8", "TraditionalOpenSSL"])
@pytest.mark.parametrize("kind", ["RSA-2048", "P-256"])
def test_keys_are_accepted_in_both_forms(tmp_path: Path, kind: str, form: str, asks: bool):
    own = authority("own", key=kind)
    cert_file, key_file = own.write(tmp_path, "own")
    how = getattr(serialization.PrivateFormat, form), serialization.NoEncryption()
    Path(key_file).write_bytes(own.key.private_bytes(serialization.Encoding.PEM, *how))
    ca_file = cert_file if asks else ""
    settings = TLSSettings(cert_file=cert_file, key_file=key_file, trusted_ca_file=ca_file)
    certificate = ssl.PEM_cert_to_DER_cert(Path(cert_file).read_text())
    assert trio.run(presented_certificate, settings) == certificate


@pytest.mark.quick(8)
@pytest.mark.parametrize(("change", "flaw"), FLAWED.values(), ids=FLAWED)
@pytest.mark.parametrize("field", ["cert_file", "key_file", "trusted_ca_file"])
def test_the_error_names_the_file_and_its_flaw(
    tmp_path, settings: TLSSettings, field: str, change: Callable[[str], bytes], flaw: str
):
    copy = tmp_path / "copy.pem"
    copy.write_bytes(Path(getattr(settings, field)).read_bytes())
    spoiled = replace(settings, **{field: rewritten(str(copy), change)})
    with pytest.raises(TLSError) as refusal:
        ServerTLS(spoiled, NullLog())
    assert f"{copy} {flaw}" in str(refusal.value)
    if "converts it" in str(refusal.value):
        assert f" {copy} " in str(refusal.value).split("`")[1]


@pytest.mark.parametrize("change", READABLE.values(), ids=READABLE)
def test_the_keys_of_jwt_tokens_are_read_the_same_way(change: Callable[[str], bytes]):
    own = authority("own")
    public, private = change(own.pem.decode()), change(key_pem(own.key).decode())
    token = JWTTokens(JWTSettings("ES256", private_key=private), lambda: 0).assign("a", "", 1, 1)
    assert JWTTokens(JWTSettings("ES256", public_key=public), lambda: 0).identify(token, 1)


def test_a_client_gets_the_same_error(tmp_path, settings: TLSSettings):
    rewritten(settings.trusted_ca_file, FLAWED["indented"][0])
    with pytest.raises(TLSError, match="has spaces before -----BEGIN"):
        ClientTLS(TLSSettings(trusted_ca_file=settings.trusted_ca_file), NullLog())


@pytest.mark.parametrize("algorithm", [110, 111, 112, 113])  # X25519, X448, Ed25519, Ed448
def test_a_private_key_of_the_wrong_length_cannot_be_parsed(algorithm: int):
    """`cryptography` reports it as an internal error of OpenSSL."""
    kind, secret = forge.sequence(forge.oid(f"1.3.101.{algorithm}")), forge.tagged(4, bytes(8))
    der = forge.sequence(forge.integer(0), kind, forge.tagged(4, secret))
    with pytest.raises(ValueError, match="the key cannot be parsed"):
        private_key_in(forge.pem("PRIVATE KEY", der))
