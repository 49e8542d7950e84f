"""Certificates, revocation lists, private keys, and the PEM files that contain them.

Each must give a result or the documented error. Where `cryptography` accepts the same bytes, both
must read the same fields. A chain is signed after its mutation, so that its names and constraints
are validated. No other certificate than the one that a CA has signed may be accepted.
"""

import datetime
import warnings
from collections.abc import Iterator
from contextlib import suppress

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, ed25519

from tests.fuzz.inputs import CLOSE, OPEN, Choice, join, split, with_lengths
from tests.wire.certificates import forge
from trioetcd.wire.certificates import asn1, flaws, pem, revocation
from trioetcd.wire.certificates.asn1 import Malformed
from trioetcd.wire.certificates.certificate import Certificate
from trioetcd.wire.certificates.verification import (
    CertificateRejected,
    Purpose,
    Roots,
    verify_chain,
)
from trioetcd.wire.tls import files
from trioetcd.wire.tls.errors import TLSError

MODULES = ["trioetcd.wire.certificates", "trioetcd.wire.tls.files"]

NOW = datetime.datetime(2030, 1, 1, tzinfo=datetime.UTC)
BEGINS, ENDS = forge.tagged(0x17, b"290101000000Z"), forge.tagged(0x18, b"20510101000000Z")
# Unlike ECDSA, Ed25519 makes the same signature each time.
KEY = ed25519.Ed25519PrivateKey.from_private_bytes(bytes(32))
FIXED = {"key": KEY, "begins": BEGINS, "ends": ENDS, "serial": 1}
ROOT = forge.authority("root", **FIXED)
LEAF = forge.make("leaf", ROOT, forge.names(), forge.BOTH, **FIXED)


def check_certificate(der: bytes) -> None:
    try:
        certificate = Certificate(der)
    except Malformed:
        return
    describe(certificate)
    with suppress(Malformed):
        certificate.is_signed_by(certificate)
        compare_with_cryptography(certificate)
    with suppress(CertificateRejected):
        verify_chain([certificate], Roots([Certificate(ROOT.der)]), NOW, Purpose.CLIENT)
        assert body_of(der) in (body_of(LEAF.der), body_of(ROOT.der))


def body_of(der: bytes) -> bytes:
    return asn1.decode(der, asn1.SIGNED, "certificate")["body"]


def describe(certificate: Certificate) -> None:
    """Messages about a certificate must never fail, and must not contain control characters."""
    texts = [certificate.display_name, flaws.deprecation_warning(certificate)]
    texts += [
        flaws.replacement_command(certificate),
        *flaws.flaws_for(certificate, Purpose.SERVER, NOW),
    ]
    assert all(str(text).isprintable() for text in texts), texts


def compare_with_cryptography(ours: Certificate) -> None:
    try:
        theirs = x509.load_der_x509_certificate(ours.der)
        fields = theirs.serial_number, theirs.not_valid_before_utc, theirs.not_valid_after_utc
        names = theirs.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
        extensions = [extension.value for extension in theirs.extensions]
    except Exception:  # it is stricter than Go, and has many kinds of error
        return
    assert (ours.serial, ours.not_before, ours.not_after) == fields
    if ours.owner.common_name.isascii() and ours.owner.common_name and len(names) == 1:
        assert ours.owner.common_name.rstrip("\0") == names[0].value.rstrip("\0")
    assert ours.extensions.oids == {one.oid.dotted_string for one in extensions}
    for one in extensions:
        match one:
            case x509.BasicConstraints():
                assert ours.extensions.is_ca == one.ca
                assert ours.extensions.path_length == one.path_length
            case x509.KeyUsage():
                assert (forge.CERT_SIGN in ours.extensions.key_usage) == one.key_cert_sign
            case x509.ExtendedKeyUsage():
                assert ours.extensions.extended_key_usage == {oid.dotted_string for oid in one}
            case x509.SubjectAlternativeName():
                assert list(ours.owner.dns_names) == one.get_values_for_type(x509.DNSName)


def check_chain(data: bytes) -> None:
    """The two parts are the extensions of a leaf and of the intermediate CA that signs it."""
    of_leaf, of_issuer, *_ = *split(data), b""
    issuer = forge.make("issuer", ROOT, of_issuer, **FIXED)
    leaf = forge.make("a.example.com", issuer, of_leaf, **FIXED)
    sent = [Certificate(leaf.der), Certificate(issuer.der)]
    for certificate in sent:
        with suppress(Malformed):
            compare_with_cryptography(certificate)
    with suppress(CertificateRejected):
        verify_chain(sent, Roots([Certificate(ROOT.der)]), NOW, Purpose.SERVER, "a.example.com")
        assert sent[1].extensions.is_ca


def check_revocations(der: bytes) -> None:
    with suppress(Malformed):
        revocation.revoked_serials(der)
        assert revocation._tolerant_serials_in(der) == revocation._serials_in(der)


def check_file(data: bytes) -> None:
    file = files.File("file.pem", data)
    for parse in (files.parse_roots, files.parse_revocations, lambda f: files.parse_key_pair(f, f)):
        with suppress(TLSError):
            parse(file)
    for label, der, _ in pem.pem_blocks(data):
        assert [block.der for block in pem.pem_blocks(forge.pem(label, der))] == [der]


def check_block(der: bytes) -> None:
    check_file(forge.pem("TRUSTED CERTIFICATE", der) + forge.pem("PRIVATE KEY", der))


CHOICE = Choice(check_certificate, check_chain, check_revocations, check_file, check_block)


def check(data: bytes) -> None:
    with warnings.catch_warnings(action="ignore"):  # of `cryptography`, about odd certificates
        CHOICE(with_lengths(data, der_length))


def der_length(size: int) -> bytes:
    digits = size.to_bytes(4).lstrip(b"\0")
    return bytes([size]) if size < 0x80 else bytes([0x80 + len(digits)]) + digits


def bracketed(der: bytes) -> bytes:
    """Encode a series of values for `with_lengths`. Other bytes stay as they are."""
    try:
        values = asn1.decode(forge.sequence(der), asn1.RAW_LIST, "values")
        pairs = list(map(asn1.tag_and_contents, values))
    except Malformed:
        return der
    return b"".join(bytes([tag]) + OPEN + bracketed(contents) + CLOSE for tag, contents in pairs)


def seeds() -> Iterator[bytes]:
    ec_key, rsa_key = ec.derive_private_key(5, ec.SECP256R1()), forge.new_key("RSA-768")
    name = forge.distinguished_name(forge.attribute(forge.CN, "é".encode("utf-16-be"), forge.BMP))
    with_rsa = forge.make(name, None, forge.key_id(b"1"), **FIXED | {"key": rsa_key})
    with_pss = forge.make("pss", with_rsa, salt=0, **FIXED | {"key": ec_key})
    for certificate in (ROOT, LEAF, with_rsa, with_pss):
        yield CHOICE.seed(check_certificate, certificate.der)
        yield CHOICE.seed(check_certificate, bracketed(certificate.der))

    names = "*.example.com", "10.0.0.1", 'email:"a"@example.com', "uri:s://u@a.example.com:1/%20"
    permitted = ".example.com", "10.0.0.0/8", "email:a@example.com", "uri:example.com"
    policy = forge.policies("1.2.3", forge.ANY_POLICY)
    for of_leaf, of_issuer in [
        (forge.names(*names), forge.name_constraints(permitted, ["::/64", "email:b.org"])),
        (policy, policy + forge.policy_mapping("1.2.3", "1.2.4") + forge.policy_constraints(0, 1)),
        (forge.BOTH + forge.issuer_key_id(b"1"), forge.key_usage(5) + forge.inhibit_any_policy(0)),
    ]:
        parts = of_leaf, forge.basic_constraints(True, 0) + of_issuer
        yield CHOICE.seed(check_chain, join(map(bracketed, parts)))

    signer, revoked = forge.Signer(KEY), forge.sequence(forge.sequence(forge.integer(7), BEGINS))
    fields = forge.integer(1), signer.algorithm, ROOT.subject, BEGINS, ENDS, revoked
    revocations = signer.signed(forge.sequence(*fields))
    yield CHOICE.seed(check_revocations, bracketed(revocations))
    for text in (LEAF.pem + forge.key_pem(KEY), forge.pem("X509 CRL", revocations), LEAF.der):
        yield CHOICE.seed(check_file, text)
    for block in pem.pem_blocks(LEAF.pem + forge.key_pem(KEY) + forge.key_pem(ec_key)):
        yield CHOICE.seed(check_block, bracketed(block.der))
