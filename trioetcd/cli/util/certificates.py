"""Makes a private CA, and its certificates for members and clients.

Pure but for random keys and serial numbers: callers pass the time, and results are PEM.
Source: RFC 5280; etcd's guide to certificates with cfssl, whose steps this replaces.
"""

import datetime
import ipaddress
import re
from collections.abc import Sequence
from dataclasses import dataclass

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from trioetcd.wire.certificates.asn1 import Malformed
from trioetcd.wire.certificates.certificate import Certificate, parse_certificate
from trioetcd.wire.certificates.flaws import deprecation_warning, weakness_of
from trioetcd.wire.certificates.keys import private_key_in
from trioetcd.wire.certificates.pem import certificate_blocks, flaw_of
from trioetcd.wire.certificates.verification import Purpose

CA = "ca"  # the name of its files
CA_DAYS, DAYS = 3650, 365  # of validity, by default
WARN_DAYS = 30  # before its end, a certificate is due for renewal
# Certificates are backdated by this much, because clocks differ.
SKEW = datetime.timedelta(hours=1)
RSA_BITS = 3072
PEM = serialization.Encoding.PEM
type Key = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey
_LABEL = r"[A-Za-z0-9_](?:[A-Za-z0-9_-]*[A-Za-z0-9_])?"
# A host name, or a wildcard for a domain.
_NAME = re.compile(rf"(?:\*\.)?{_LABEL}(?:\.{_LABEL})*\.?")
_SERVER, _CLIENT = ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH
_KEPT_EXTENSIONS = (x509.SubjectAlternativeName, x509.ExtendedKeyUsage)  # by a renewal


class UnusableCertificate(Exception):
    """A certificate or key cannot be read, or the two do not belong together."""


@dataclass(frozen=True)
class KeyPair:
    """A certificate and its key, as PEM."""

    certificate: bytes
    key: bytes


@dataclass(frozen=True)
class CertificateSummary:
    """The properties of a certificate that commands show."""

    subject: str
    issuer: str
    is_ca: bool
    hosts: tuple[str, ...]
    usages: tuple[str, ...]  # "server", "client"
    begins: datetime.datetime
    ends: datetime.datetime
    serial: int
    deprecation: str  # why etcd 3.6 rejects it; usually empty
    weakness: str  # why trioetcd rejects it too; usually empty

    def days_left(self, now: datetime.datetime) -> int:
        return (self.ends - now).days


def new_key(algorithm: str) -> Key:
    """A new key; `algorithm` is `ecdsa` (P-256) or `rsa`."""
    if algorithm == "rsa":
        return rsa.generate_private_key(65537, RSA_BITS)
    return ec.generate_private_key(ec.SECP256R1())


def authority(name: str, algorithm: str, days: int, now: datetime.datetime) -> KeyPair:
    key = new_key(algorithm)
    builder = _builder(_named(name), _named(name), key, days, now)
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
    builder = builder.add_extension(_key_usage(is_ca=True), critical=True)
    return KeyPair(builder.sign(key, hashes.SHA256()).public_bytes(PEM), _key_pem(key))


def issue(
    ca: KeyPair,
    name: str,
    hosts: Sequence[str],
    *,
    server: bool,
    key: Key,
    days: int,
    now: datetime.datetime,
    has_common_name: bool = True,
) -> KeyPair:
    """Issue a certificate for a client, or for a member, which is server and client to others.

    Without a common name, `name` is the subject's organization, which stands for no user.

    Raises:
        UnusableCertificate: the CA's files or a host are unusable.
    """
    extensions: list[x509.ExtensionType] = [
        x509.ExtendedKeyUsage([_SERVER, _CLIENT] if server else [_CLIENT])
    ]
    if hosts:
        extensions.append(x509.SubjectAlternativeName([_host(host) for host in hosts]))
    subject = _named(name, NameOID.COMMON_NAME if has_common_name else NameOID.ORGANIZATION_NAME)
    return _signed(ca, subject, extensions, key, days, now)


def renewed(
    ca: KeyPair, old: KeyPair, *, new_key_too: bool, days: int, now: datetime.datetime
) -> KeyPair:
    """Issue a certificate again with the same subject, hosts and uses, valid from now on.

    Raises:
        UnusableCertificate: see `issue`; or the certificate is a CA's.
    """
    if inspect(old.certificate).is_ca:
        raise UnusableCertificate(
            "a CA cannot be renewed: create a new CA, and let the members trust both CAs until "
            "all certificates are replaced"
        )
    certificate, key = _load(old)
    if new_key_too:
        key = new_key("rsa" if isinstance(key, rsa.RSAPrivateKey) else "ecdsa")
    try:
        parsed = x509.load_der_x509_certificate(certificate.der)
        subject, extensions = parsed.subject, [one.value for one in parsed.extensions]
    except (ValueError, x509.InvalidVersion, x509.UnsupportedGeneralNameType) as error:
        raise UnusableCertificate(f"cannot copy the certificate's names: {error}") from error
    kept = [one for one in extensions if isinstance(one, _KEPT_EXTENSIONS)]
    return _signed(ca, subject, kept, key, days, now)


def _signed(
    ca: KeyPair,
    subject: x509.Name,
    extensions: Sequence[x509.ExtensionType],
    key: Key,
    days: int,
    now: datetime.datetime,
) -> KeyPair:
    """A certificate that is no CA's.  Raises UnusableCertificate."""
    issuer, issuer_key = _load(ca)
    builder = _builder(subject, _subject_of(issuer), key, days, now)
    builder = builder.add_extension(x509.BasicConstraints(ca=False, path_length=None), True)
    builder = builder.add_extension(_key_usage(is_ca=False), critical=True)
    builder = builder.add_extension(
        x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer_key.public_key()), False
    )
    for extension in extensions:
        # Without a subject, the alternative names must be critical (RFC 5280 §4.2.1.6).
        is_only_name = isinstance(extension, x509.SubjectAlternativeName) and not subject
        builder = builder.add_extension(extension, critical=is_only_name)
    certificate = builder.sign(issuer_key, hashes.SHA256())
    return KeyPair(certificate.public_bytes(PEM), _key_pem(key))


def inspect(pem: bytes) -> CertificateSummary:
    """Raises UnusableCertificate."""
    certificate = _certificate(pem)
    usages = certificate.extensions.extended_key_usage
    names = certificate.extensions.alt_names
    return CertificateSummary(
        subject=str(certificate.subject_name),
        issuer=str(certificate.issuer_name),
        is_ca=bool(certificate.extensions.is_ca),
        hosts=(*names.hosts, *names.emails, *names.uris) if names else (),
        usages=tuple(use.name.lower() for use in Purpose if use.value in usages),
        begins=certificate.not_before,
        ends=certificate.not_after,
        serial=certificate.serial,
        deprecation=deprecation_warning(certificate),
        weakness=weakness_of(certificate),
    )


def is_issued_by(pem: bytes, ca: bytes) -> bool:
    """Whether the CA has signed the certificate.  Raises UnusableCertificate."""
    certificate, issuer = _certificate(pem), _certificate(ca)
    return certificate.issuer == issuer.subject and certificate.is_signed_by(issuer)


def _builder(
    subject: x509.Name, issuer: x509.Name, key: Key, days: int, now: datetime.datetime
) -> x509.CertificateBuilder:
    """Raises UnusableCertificate: `days` is too large."""
    try:
        ends = now + datetime.timedelta(days=days)
    except OverflowError as error:
        raise UnusableCertificate(str(error)) from error
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - SKEW)
        .not_valid_after(ends)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), False)
    )


def _named(name: str, attribute: x509.ObjectIdentifier = NameOID.COMMON_NAME) -> x509.Name:
    """Raises UnusableCertificate: it is empty, or too long."""
    try:
        return x509.Name([x509.NameAttribute(attribute, name)])
    except ValueError as error:
        raise UnusableCertificate(str(error)) from error


def _subject_of(ca: Certificate) -> x509.Name:
    """Return the CA's name for `cryptography`'s builder.  Raises UnusableCertificate."""
    try:
        return x509.load_der_x509_certificate(ca.der).subject
    except ValueError as error:
        raise UnusableCertificate(f"cannot issue certificates with this CA: {error}") from error


def _host(text: str) -> x509.GeneralName:
    """Raises UnusableCertificate: for a URL, for example."""
    try:
        return x509.IPAddress(ipaddress.ip_address(text))
    except ValueError:
        is_mistyped_address = text.rstrip(".").rpartition(".")[2].isdigit() and "." in text
        if is_mistyped_address or not _NAME.fullmatch(text):
            raise UnusableCertificate(f"not a valid hostname or IP address: {text!r}") from None
        return x509.DNSName(text)


def _key_usage(*, is_ca: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=True,
        key_encipherment=not is_ca,
        key_cert_sign=is_ca,
        crl_sign=is_ca,
        content_commitment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _key_pem(key: Key) -> bytes:
    return key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())


def _certificate(pem: bytes) -> Certificate:
    """Parse the first certificate of a file.  Raises UnusableCertificate."""
    if not (blocks := certificate_blocks(pem)):
        raise UnusableCertificate(f"no PEM certificate found{_flaw(pem)}")
    try:
        certificate = parse_certificate(blocks[0])
        certificate.parse_all()
    except Malformed as error:
        raise UnusableCertificate(f"malformed certificate: {error}") from error
    return certificate


def _flaw(pem: bytes) -> str:
    flaw = flaw_of(pem)
    return f": the file {flaw}" if flaw else ""


def _load(pair: KeyPair) -> tuple[Certificate, Key]:
    certificate = _certificate(pair.certificate)
    try:
        key = private_key_in(pair.key)
    except ValueError as error:
        raise UnusableCertificate(
            f"no PEM private key found, or the key is password-protected{_flaw(pair.key)}"
        ) from error
    if not isinstance(key, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey):
        raise UnusableCertificate("unsupported key type: the key must be ECDSA or RSA")
    if key.public_key() != certificate.public_key:
        raise UnusableCertificate("the private key does not match the certificate")
    return certificate, key
