"""Lists what is wrong with a certificate before it is used, field by field.

`verification.py` decides whether a certificate is accepted; this module says what to change in it.
Fields have the names that openssl's configuration files use.
Source: RFC 5280 §4.2.1; x509v3_config(5).
"""

from __future__ import annotations

import datetime
from collections.abc import Iterator
from dataclasses import dataclass

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import rsa

from trioetcd.wire.certificates.identity import identity_of
from trioetcd.wire.certificates.parsed_certificate import Malformed, ParsedCertificate
from trioetcd.wire.certificates.verification import Purpose

SMALL_RSA = 2048  # bits; programs that use OpenSSL refuse smaller keys
WORDS = {Purpose.SERVER: "serverAuth", Purpose.CLIENT: "clientAuth"}


@dataclass(frozen=True)
class Flaw:
    """One field that is wrong."""

    field: str
    words: str  # what the field has or lacks, and which programs refuse it
    is_fatal: bool = True  # True: etcd refuses the certificate; False: only some programs do

    def __str__(self) -> str:
        return f"{self.field} {self.words}"


def flaws_for(
    certificate: x509.Certificate, purpose: Purpose, now: datetime.datetime
) -> Iterator[Flaw]:
    """Find the flaws of a certificate that is not an authority's."""
    try:
        facts = ParsedCertificate(certificate)
        certificate.public_key()
    except (Malformed, ValueError, UnsupportedAlgorithm) as error:
        yield Flaw("the certificate", f"is malformed: {error}")
        return
    yield from _of_its_time(certificate, now)
    if facts.unknown_critical:
        yield Flaw(facts.unknown_critical, "is a critical extension that etcd does not know")
    if not facts.allows(purpose.value):
        yield Flaw("extendedKeyUsage", f"lacks {WORDS[purpose]}")
    if purpose is Purpose.SERVER:
        yield from _of_a_server(facts)
    yield from _of_its_strength(certificate)


def _of_its_time(certificate: x509.Certificate, now: datetime.datetime) -> Iterator[Flaw]:
    if now > certificate.not_valid_after_utc:
        yield Flaw("notAfter", f"was {certificate.not_valid_after_utc:%Y-%m-%d %H:%M} UTC")
    if now < certificate.not_valid_before_utc:
        yield Flaw("notBefore", f"is {certificate.not_valid_before_utc:%Y-%m-%d %H:%M} UTC")


def _of_a_server(facts: ParsedCertificate) -> Iterator[Flaw]:
    who = identity_of(facts.certificate)
    if not who.dns_names and not who.ip_addresses:
        yield Flaw("subjectAltName", "names no host, and the common name does not count")
    usage = facts.key_usage
    is_rsa = isinstance(facts.certificate.public_key(), rsa.RSAPublicKey)
    if usage is not None and not usage.digital_signature and not is_rsa:
        words = "lacks digitalSignature: grpcio refuses it, and OpenSSL with TLS 1.2"
        yield Flaw("keyUsage", words, is_fatal=False)


def _of_its_strength(certificate: x509.Certificate) -> Iterator[Flaw]:
    key = certificate.public_key()
    if isinstance(key, rsa.RSAPublicKey) and key.key_size < SMALL_RSA:
        words = f"has {key.key_size} bits: programs that use OpenSSL refuse less than {SMALL_RSA}"
        yield Flaw("the RSA key", words, is_fatal=False)
    try:
        algorithm = certificate.signature_hash_algorithm
    except UnsupportedAlgorithm:
        algorithm = None
    if isinstance(algorithm, hashes.SHA1):
        words = "is made with SHA-1: etcd refuses it since it is built with Go 1.18"
        yield Flaw("the signature", words, is_fatal=False)
