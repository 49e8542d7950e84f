"""Makes the self-signed certificate of `--auto-tls`, which is kept in the data directory.

It gives encryption, but no proof of the member's identity.
Source: etcd client/pkg/transport/listener.go (SelfCert).
"""

import datetime
import ipaddress
from collections.abc import Sequence
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InternalError, InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from trioetcd.wire.certificates.keys import private_key_in
from trioetcd.wire.support.durable_files import PRIVATE, write_files

CURVE = ec.SECP256R1()  # etcd uses P-521, whose handshakes cost several times as much
DAYS_IN_YEAR = 365
_PEM = serialization.Encoding.PEM


_DAMAGE = InternalError, InvalidSignature, UnsupportedAlgorithm, x509.InvalidVersion


def self_signed(
    directory: Path, hosts: Sequence[str], years: int, now: datetime.datetime
) -> tuple[str, str]:
    """Return the file names of certificate and key in `directory`; make both unless they are whole.

    As in etcd, existing files are used without checking their names or age.
    """
    certificate_path, key_path = directory / "cert.pem", directory / "key.pem"
    if not _is_whole(certificate_path, key_path):
        key = ec.generate_private_key(CURVE)
        secret = key.private_bytes(
            _PEM, serialization.PrivateFormat.TraditionalOpenSSL, serialization.NoEncryption()
        )
        certificate = _certificate(key, hosts, years, now).public_bytes(_PEM)
        files = (key_path.name, secret, PRIVATE), (certificate_path.name, certificate, PRIVATE)
        write_files(directory, files)
    return str(certificate_path), str(key_path)


def _is_whole(certificate_path: Path, key_path: Path) -> bool:
    """Whether both files exist, and the key has signed the certificate.  Raises OSError."""
    try:
        certificate = x509.load_pem_x509_certificate(certificate_path.read_bytes())
        key = private_key_in(key_path.read_bytes())
        if certificate.issuer == certificate.subject:  # else an operator has put it here
            certificate.verify_directly_issued_by(certificate)
        return certificate.public_key() == key.public_key()
    except (FileNotFoundError, ValueError, TypeError, *_DAMAGE):
        return False


def _certificate(
    key: ec.EllipticCurvePrivateKey, hosts: Sequence[str], years: int, now: datetime.datetime
) -> x509.Certificate:
    name = x509.Name([x509.NameAttribute(NameOID.ORGANIZATION_NAME, "etcd")])
    usages = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
    names = [_general_name(host) for host in dict.fromkeys(hosts) if host]
    builder = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now)
        .not_valid_after(now + datetime.timedelta(days=DAYS_IN_YEAR * years))
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(_KEY_USAGE, critical=True)
        .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
    )
    if names:
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    return builder.sign(key, hashes.SHA256())


_KEY_USAGE = x509.KeyUsage(
    digital_signature=True,
    key_encipherment=True,
    crl_sign=True,
    key_cert_sign=True,  # the certificate is its own authority
    content_commitment=False,
    data_encipherment=False,
    key_agreement=False,
    encipher_only=False,
    decipher_only=False,
)


def _general_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)
