"""`certs check FILE…` predicts the verdict on a certificate, and says what to change."""

import datetime

import pytest

from tests.wire.certificates.cases import CASES, Case
from tests.wire.certificates.forge import DAY, NOW, Issued, authority, key_pem, make, names
from trioetcd.cli.util.certificate_files import Inspection

# Their verdicts depend on the host, or on which of the given CAs are trusted or sent.
NOT_OF_THE_CERTIFICATE = {
    "names of other hosts",
    "a common name and an address",
    "a name with a NUL",
    "a name with a final dot",
    "of a root that is not trusted",
    "a root without basic constraints",
    "self-signed and renewed; the old one is trusted",
    "an unused certificate that is malformed",
}


def pem(*issued: Issued) -> bytes:
    return b"".join(one.pem for one in issued)


def block(label: str) -> bytes:
    return f"-----BEGIN {label}-----\nMIIB\n-----END {label}-----\n".encode()


def inspect(files: dict[str, bytes], days: int = 1) -> Inspection:
    return Inspection(files, datetime.datetime.now(datetime.UTC), days)


@pytest.mark.quick(20)
@pytest.mark.parametrize(
    "case",
    [case for case in CASES if case.title not in NOT_OF_THE_CERTIFICATE],
    ids=lambda case: case.title,
)
def test_inspection_agrees_with_verification(case: Case):
    sent, trusted = case.make()
    others = pem(*sent.others, *trusted)
    found = inspect({"leaf.pem": pem(sent.with_others()), "ca.pem": others})
    [line] = [line for line in (*found.good, *found.wrong) if line.startswith("leaf.pem")]
    if line in found.wrong:
        assert case.verdicts() == (False, False)
        assert "`trioetcd util certs " in line or "malformed" in line
    else:
        uses = line.partition(", until")[0]
        assert ("clients" in uses, "servers" in uses) == (case.client, case.server)


def test_sha1_and_small_keys_are_wrong():
    root = authority("root", key="RSA-768", digest="SHA1")
    found = inspect({"leaf.pem": pem(make("leaf", root, digest="SHA1")), "ca.pem": pem(root)})
    assert found.warnings == []
    ca, leaf = found.wrong
    assert "root: the CA is too weak, and is rejected: the RSA key has 768 bits: create a new" in ca
    assert "the certificate is too weak, and is rejected: the signature is made with SHA-1" in leaf


def test_an_authority_that_cannot_sign_is_named():
    root = make("root")
    found = inspect({"leaf.pem": pem(make("leaf", root, names())), "ca.pem": pem(root)})
    assert found.wrong == [
        "ca.pem: root: basicConstraints lacks CA:TRUE, so the certificates that it signs are "
        "rejected: create a CA with `trioetcd util certs init`"
    ]


def test_files_are_named_for_what_they_are():
    root = authority("root")
    one, other = make("one", root, names()), make("other", root, names())
    files = {
        "both.pem": key_pem(one.key) + b"text between\n" + pem(one),
        "ca.pem": b"\xef\xbb\xbf" + pem(root).replace(b"\n", b"\r\n"),
        "other.key": key_pem(other.key),
        "request": block("CERTIFICATE REQUEST"),
        "crl": block("X509 CRL"),
        "der": one.der,
    }
    found = inspect(files)
    day = f"{NOW + 365 * DAY:%Y-%m-%d}"
    assert found.good == [
        f"ca.pem: root: a CA, until {day}",
        f"both.pem: one: for servers and clients, until {day}",
        "both.pem: the key of one",
    ]
    assert [line.partition(":")[0] for line in found.wrong] == [
        "request is a certificate signing request, not a certificate",
        "crl holds neither a certificate nor a key",
        "der is DER, not PEM",
        "other.key holds a key that matches none of the given certificates",
    ]
