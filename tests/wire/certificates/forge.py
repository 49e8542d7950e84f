"""Builds certificates and revocation lists byte by byte, valid and malformed ones.

It uses no X.509 library, since those refuse to write much of what is in use.
"""

import base64
import datetime
import ipaddress
import itertools
import random
from collections.abc import Iterable
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519, padding, rsa

NOW = datetime.datetime.now(datetime.UTC).replace(microsecond=0)  # servers use the real clock
DAY = datetime.timedelta(days=1)
Key = Any
_serials = itertools.count(1000)

# -- DER

TRUE, FALSE, NULL = b"\x01\x01\xff", b"\x01\x01\x00", b"\x05\x00"
UTF8, NUMERIC, PRINTABLE, T61, IA5, VISIBLE, BMP = 0x0C, 0x12, 0x13, 0x14, 0x16, 0x1A, 0x1E


def tagged(tag: int, *parts: bytes) -> bytes:
    contents = b"".join(parts)
    if len(contents) < 0x80:
        return bytes([tag, len(contents)]) + contents
    length = len(contents).to_bytes(4).lstrip(b"\0")
    return bytes([tag, 0x80 + len(length)]) + length + contents


def sequence(*parts: bytes) -> bytes:
    return tagged(0x30, *parts)


def integer(number: int, tag: int = 0x02) -> bytes:
    size = max(number, ~number).bit_length() // 8 + 1
    return tagged(tag, number.to_bytes(size, signed=True))


def oid(dotted: str) -> bytes:
    first, second, *others = map(int, dotted.split("."))
    digits = []
    for arc in (40 * first + second, *others):
        shifts = range(7 * (max(arc.bit_length() - 1, 0) // 7), -1, -7)
        digits += [arc >> shift & 0x7F | 0x80 * bool(shift) for shift in shifts]
    return tagged(0x06, bytes(digits))


def time(when: datetime.timedelta | bytes) -> bytes:
    if isinstance(when, bytes):
        return when
    return tagged(0x17, f"{NOW + when:%y%m%d%H%M%SZ}".encode())


def pem(label: str, der: bytes) -> bytes:
    text = base64.encodebytes(der).decode()
    return f"-----BEGIN {label}-----\n{text}-----END {label}-----\n".encode()


# -- Names

CN, ORGANIZATION = "2.5.4.3", "2.5.4.10"


def attribute(kind: str, value: str | bytes, tag: int = UTF8) -> bytes:
    return sequence(oid(kind), tagged(tag, value.encode() if isinstance(value, str) else value))


def distinguished_name(*parts: bytes) -> bytes:
    """Each part is one attribute, or several that are joined."""
    return sequence(*(tagged(0x31, part) for part in parts))


def general_name(text: str | bytes) -> bytes:
    """An IP address or network, `email:…`, `uri:…`, `dns:…`, a plain DNS name, or an encoding."""
    if isinstance(text, bytes):
        return text
    for prefix, tag in (("email:", 0x81), ("dns:", 0x82), ("uri:", 0x86)):
        if text.startswith(prefix):
            return tagged(tag, text.removeprefix(prefix).encode())
    try:
        interface = ipaddress.ip_interface(text)
    except ValueError:
        return tagged(0x82, text.encode())
    return tagged(0x87, interface.ip.packed, interface.netmask.packed if "/" in text else b"")


# -- Extensions

SERVER, CLIENT, CODE = (f"1.3.6.1.5.5.7.3.{number}" for number in (1, 2, 3))
ANY_USAGE, ANY_POLICY = "2.5.29.37.0", "2.5.29.32.0"
SIGNATURE, COMMITMENT, KEY_ENCIPHERMENT, DATA_ENCIPHERMENT, AGREEMENT = range(5)
CERT_SIGN, CRL_SIGN, ENCIPHER_ONLY = range(5, 8)


def extension(kind: str, value: bytes, critical: bool | bytes = False) -> bytes:
    flag = critical if isinstance(critical, bytes) else TRUE * critical
    return sequence(oid(kind), flag, tagged(0x04, value))


def basic_constraints(is_ca: bool = True, path_length: int | None = None) -> bytes:
    length = b"" if path_length is None else integer(path_length)
    return extension("2.5.29.19", sequence(TRUE * is_ca, length), True)


def key_usage(*bits: int) -> bytes:
    contents = bytes([7 - max(bits), sum(0x80 >> bit for bit in bits)]) if bits else b"\0"
    return extension("2.5.29.15", tagged(0x03, contents), True)


def usages(*kinds: str) -> bytes:
    return extension("2.5.29.37", sequence(*map(oid, kinds)))


def names(*texts: str | bytes, critical: bool = False) -> bytes:
    """Subject alternative names; by default those of this machine."""
    general = map(general_name, texts or ("localhost", "127.0.0.1"))
    return extension("2.5.29.17", sequence(*general), critical)


def name_constraints(
    permitted: Iterable[str | bytes] = (),
    excluded: Iterable[str | bytes] = (),
    critical: bool = True,
) -> bytes:
    lists = [[sequence(general_name(text)) for text in texts] for texts in (permitted, excluded)]
    parts = (tagged(0xA0 + number, *trees) for number, trees in enumerate(lists) if trees)
    return extension("2.5.29.30", sequence(*parts), critical)


def key_id(value: bytes, critical: bool = False) -> bytes:
    return extension("2.5.29.14", tagged(0x04, value), critical)


def issuer_key_id(value: bytes, issuer: Issued | None = None, critical: bool = False) -> bytes:
    """With `issuer`, like openssl's `authorityKeyIdentifier=keyid,issuer:always`."""
    parts = [tagged(0x80, value)]
    if issuer is not None:
        parts += [tagged(0xA1, tagged(0xA4, issuer.issuer)), integer(issuer.serial, 0x82)]
    return extension("2.5.29.35", sequence(*parts), critical)


def policies(*kinds: str) -> bytes:
    return extension("2.5.29.32", sequence(*(sequence(oid(kind)) for kind in kinds)))


def policy_mapping(issuers: str, subjects: str, critical: bool = True) -> bytes:
    return extension("2.5.29.33", sequence(sequence(oid(issuers), oid(subjects))), critical)


def policy_constraints(
    require: int | None = None, inhibit_mapping: int | None = None, critical: bool = True
) -> bytes:
    counts = enumerate((require, inhibit_mapping))
    parts = (integer(count, 0x80 + number) for number, count in counts if count is not None)
    return extension("2.5.29.36", sequence(*parts), critical)


def inhibit_any_policy(count: int, critical: bool = True) -> bytes:
    return extension("2.5.29.54", integer(count), critical)


BOTH = usages(SERVER, CLIENT)

# -- Keys and signatures

_CURVES = {
    "P-224": ec.SECP224R1(),
    "P-256": ec.SECP256R1(),
    "P-384": ec.SECP384R1(),
    "P-521": ec.SECP521R1(),
    "secp256k1": ec.SECP256K1(),
    "brainpool": ec.BrainpoolP256R1(),
}
_HASHES = {  # the last numbers of their identifiers: alone, with RSA, with ECDSA
    "MD5": (None, "4", None),
    "SHA1": (None, "5", "1"),
    "SHA224": ("4", "14", "3.1"),
    "SHA256": ("1", "11", "3.2"),
    "SHA384": ("2", "12", "3.3"),
    "SHA512": ("3", "13", "3.4"),
}


def new_key(kind: str = "P-256") -> Key:
    """A curve, `Ed25519`, `Ed448`, or `RSA-BITS`.  RSA keys are slow to make, and are reused."""
    if kind in _CURVES:
        return ec.generate_private_key(_CURVES[kind])
    if kind.startswith("RSA-"):
        return _rsa_key(int(kind.removeprefix("RSA-")))
    return (ed25519.Ed25519PrivateKey if kind == "Ed25519" else ed448.Ed448PrivateKey).generate()


@cache
def _rsa_key(bits: int, exponent: int = 65537) -> Key:
    if bits >= 1024:  # the least that `cryptography` generates
        return rsa.generate_private_key(exponent, bits)
    rng, half = random.Random(bits), bits // 2
    odd = (rng.getrandbits(half) | 3 << half - 2 | 1 for _ in itertools.count())
    primes = (one for one in odd if pow(2, one - 1, one) == 1 and one % exponent != 1)
    p, q = next(primes), next(primes)
    d, public = pow(exponent, -1, (p - 1) * (q - 1)), rsa.RSAPublicNumbers(exponent, p * q)
    crt = d % (p - 1), d % (q - 1), pow(q, -1, p)
    return rsa.RSAPrivateNumbers(p, q, d, *crt, public).private_key()


def key_pem(key: Key) -> bytes:
    how = serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    return key.private_bytes(serialization.Encoding.PEM, *how)


class Signer:
    """`salt` selects RSASSA-PSS for an RSA key; `parameters` are those of ECDSA, normally none."""

    def __init__(
        self, key: Key, digest: str = "SHA256", salt: int | None = None, parameters: bytes = b""
    ) -> None:
        self._key, hashed = key, getattr(hashes, digest)()
        alone, with_rsa, with_ecdsa = _HASHES[digest]
        if isinstance(key, ec.EllipticCurvePrivateKey):
            self.algorithm = sequence(oid(f"1.2.840.10045.4.{with_ecdsa}"), parameters)
            self._arguments = [ec.ECDSA(hashed)]
        elif not isinstance(key, rsa.RSAPrivateKey):
            is_448 = isinstance(key, ed448.Ed448PrivateKey)
            self.algorithm, self._arguments = sequence(oid(f"1.3.101.{112 + is_448}")), []
        elif salt is None:
            self.algorithm = sequence(oid(f"1.2.840.113549.1.1.{with_rsa}"), NULL)
            self._arguments = [padding.PKCS1v15(), hashed]
        else:
            named = sequence(oid(f"2.16.840.1.101.3.4.2.{alone}"), NULL)
            mask = sequence(oid("1.2.840.113549.1.1.8"), named)
            pss = sequence(tagged(0xA0, named), tagged(0xA1, mask), tagged(0xA2, integer(salt)))
            self.algorithm = sequence(oid("1.2.840.113549.1.1.10"), pss)
            self._arguments = [padding.PSS(padding.MGF1(hashed), salt), hashed]

    def signed(self, body: bytes) -> bytes:
        signature = self._key.sign(body, *self._arguments)
        return sequence(body, self.algorithm, tagged(0x03, b"\0", signature))


# -- Certificates


@dataclass(frozen=True)
class Issued:
    """A certificate, its key, and the further certificates in its owner's file."""

    der: bytes
    key: Key
    subject: bytes
    issuer: bytes
    serial: int
    others: tuple[Issued, ...] = ()

    @property
    def chain(self) -> list[bytes]:
        return [self.der, *(one.der for one in self.others)]

    @property
    def pem(self) -> bytes:
        return b"".join(pem("CERTIFICATE", der) for der in self.chain)

    def with_others(self, *others: Issued) -> Issued:
        return replace(self, others=others)

    def write(self, directory: Path, name: str) -> tuple[str, str]:
        """Return the names of the certificate file and the key file."""
        certificates, key = directory / f"{name}.pem", directory / f"{name}-key.pem"
        certificates.write_bytes(self.pem)
        key.write_bytes(key_pem(self.key))
        return str(certificates), str(key)


def write_certificates(path: Path, certificates: Iterable[Issued]) -> str:
    path.write_bytes(b"".join(one.pem for one in certificates))
    return str(path)


def make(
    name: str | bytes,
    issuer: Issued | None = None,
    *extensions: bytes,
    key: str | Key = "P-256",
    begins: datetime.timedelta | bytes = -DAY,
    ends: datetime.timedelta | bytes = 365 * DAY,
    serial: int | None = None,
    version: int = 3,
    compressed: bool = False,
    **signing: Any,
) -> Issued:
    """Make a certificate with exactly these extensions; self-signed if there is no issuer.

    `name` is a common name or an encoded name.  `signing` is for `Signer`.
    """
    own = new_key(key) if isinstance(key, str) else key
    subject = distinguished_name(attribute(CN, name)) if isinstance(name, str) else name
    signer = Signer(own if issuer is None else issuer.key, **signing)
    issuer_name = subject if issuer is None else issuer.subject
    serial = next(_serials) if serial is None else serial
    body = sequence(
        tagged(0xA0, integer(version - 1)) if version > 1 else b"",
        integer(serial),
        signer.algorithm,
        issuer_name,
        sequence(time(begins), time(ends)),
        subject,
        _key_info(own, compressed),
        tagged(0xA3, sequence(*extensions)) if extensions else b"",
    )
    return Issued(signer.signed(body), own, subject, issuer_name, serial)


def _key_info(key: Key, compressed: bool) -> bytes:
    encoding, form = serialization.Encoding, serialization.PublicFormat
    if not compressed:
        return key.public_key().public_bytes(encoding.DER, form.SubjectPublicKeyInfo)
    point = key.public_key().public_bytes(encoding.X962, form.CompressedPoint)
    algorithm = sequence(oid("1.2.840.10045.2.1"), oid("1.2.840.10045.3.1.7"))
    return sequence(algorithm, tagged(0x03, b"\0", point))


def authority(
    name: str | bytes,
    issuer: Issued | None = None,
    *extensions: bytes,
    path_length: int | None = None,
    **options: Any,
) -> Issued:
    """Make a CA that every program accepts."""
    usual = basic_constraints(True, path_length), key_usage(CERT_SIGN, CRL_SIGN)
    return make(name, issuer, *usual, *extensions, **options)


def revocation_list(issuer: Issued, *revoked: Issued, version: int = 2) -> bytes:
    """In DER."""
    signer = Signer(issuer.key)
    entries = [sequence(integer(one.serial), time(-DAY)) for one in revoked]
    body = sequence(
        integer(1) if version == 2 else b"",
        signer.algorithm,
        issuer.subject,
        time(-DAY),
        time(30 * DAY),
        sequence(*entries) if entries else b"",
    )
    return signer.signed(body)
