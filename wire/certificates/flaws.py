"""Explains what is wrong with a certificate, field by field, and how to replace it.

`verification.py` decides whether a certificate is accepted; this module says what to change in it.
Fields have the names that openssl's configuration files use.
Source: RFC 5280 §4.2.1; x509v3_config(5).
"""

import datetime
import shlex
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass

from cryptography.hazmat.primitives.asymmetric import rsa

from trioetcd.wire.certificates.asn1 import Malformed
from trioetcd.wire.certificates.certificate import DIGITAL_SIGNATURE, Certificate
from trioetcd.wire.certificates.names import OwnerNames, printable
from trioetcd.wire.certificates.verification import (
    MIN_RSA_BITS,
    Purpose,
    deprecations_of,
    weaknesses_of,
)

OPENSSL_MIN_RSA_BITS = 2048
USAGE_NAMES = {Purpose.SERVER: "serverAuth", Purpose.CLIENT: "clientAuth"}


@dataclass(frozen=True)
class Flaw:
    """One field that is wrong."""

    field: str
    problem: str  # what the field has or lacks, and which programs reject it
    is_fatal: bool = True  # True: etcd rejects the certificate; False: only some programs do

    def __str__(self) -> str:
        return f"{self.field} {self.problem}"


def flaws_for(certificate: Certificate, purpose: Purpose, now: datetime.datetime) -> Iterator[Flaw]:
    """Find the flaws of a leaf certificate, apart from its `deprecation_warning`."""
    try:
        certificate.parse_all()
    except Malformed as error:
        yield Flaw("the certificate", f"is malformed: {error}")
        return
    if now > certificate.not_after:
        yield Flaw("notAfter", f"was {certificate.not_after:%Y-%m-%d %H:%M} UTC")
    if now < certificate.not_before:
        yield Flaw("notBefore", f"is {certificate.not_before:%Y-%m-%d %H:%M} UTC")
    for oid in certificate.extensions.unhandled_critical:
        yield Flaw(oid, "is a critical extension that etcd does not know")
    if not purpose.is_allowed_by(certificate):
        yield Flaw("extendedKeyUsage", f"lacks {USAGE_NAMES[purpose]}")
    if purpose is Purpose.SERVER:
        yield from _server_flaws(certificate)
    if weakness := weakness_of(certificate):
        yield Flaw("the certificate", weakness)
    yield from _key_flaws(certificate)


def _server_flaws(certificate: Certificate) -> Iterator[Flaw]:
    if not certificate.owner.dns_names and not certificate.owner.ip_addresses:
        yield Flaw("subjectAltName", "names no host, and the common name does not count")
    is_rsa = isinstance(certificate.public_key, rsa.RSAPublicKey)
    if not certificate.extensions.allows_key_usage(DIGITAL_SIGNATURE) and not is_rsa:
        problem = (
            "lacks digitalSignature: grpcio rejects the certificate, and so does OpenSSL with "
            "TLS 1.2"
        )
        yield Flaw("keyUsage", problem, is_fatal=False)


def _key_flaws(certificate: Certificate) -> Iterator[Flaw]:
    key = certificate.public_key
    if key is None:
        yield Flaw("the key", "is of a type that etcd does not support")
    elif isinstance(key, rsa.RSAPublicKey) and MIN_RSA_BITS <= key.key_size < OPENSSL_MIN_RSA_BITS:
        limit = f"programs that use OpenSSL reject keys of fewer than {OPENSSL_MIN_RSA_BITS} bits"
        yield Flaw("the RSA key", f"has {key.key_size} bits: {limit}", is_fatal=False)


def weakness_of(certificate: Certificate, *, is_root: bool = False) -> str:
    """Return the words after a certificate's name if it could be forged; usually empty."""
    with suppress(Malformed):
        if found := weaknesses_of(certificate, is_root=is_root or certificate.is_self_issued):
            return f"is too weak, and is rejected: {' and '.join(found)}"
    return ""


def deprecation_warning(certificate: Certificate, *, is_root: bool = False) -> str:
    """Return why etcd 3.6 rejects a certificate that 3.5 accepts; empty if it does not."""
    with suppress(Malformed):
        found = deprecations_of(certificate, is_root=is_root or certificate.is_self_issued)
        if found:
            is_weak = weakness_of(certificate, is_root=is_root)
            who = "trioetcd and etcd 3.6 reject" if is_weak else "etcd 3.6 rejects"
            return f"{' and '.join(one.reason for one in found)}, which {who}"
    return ""


def replacement_command(certificate: Certificate, hosts: Sequence[str] = ()) -> str:
    """Return the command that issues a valid certificate with the same names, and for `hosts`."""
    owner, flag = OwnerNames(), ""
    with suppress(Malformed):
        owner = certificate.owner
        flag = "" if owner.common_name else " --no-common-name"
    name = shlex.quote(printable(owner.common_name) or "NAME")
    wanted = dict.fromkeys((*owner.dns_names, *owner.ip_addresses, *hosts))
    if not wanted:
        return f"trioetcd util certs client {name}{flag}"
    return f"trioetcd util certs node {name} --hosts {shlex.quote(printable(','.join(wanted)))}"
