"""Reads certificates and keys from PEM files, and tolerates common mistakes in them.

Text around the blocks, blanks at the ends of lines and other kinds of blocks are ignored.
`trioetcd.wire.certificates.pem` explains what makes a file unreadable for all programs.
Source: RFC 7468; Go crypto/tls (X509KeyPair), crypto/x509 (CertPool.AppendCertsFromPEM).
"""

from __future__ import annotations

import binascii
import re
from collections.abc import Iterator
from contextlib import suppress

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519, rsa
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    PublicFormat,
    load_pem_private_key,
)

_BLOCK = re.compile(
    rb"^(?:\xef\xbb\xbf)?-----BEGIN ([^-\r\n]+)-----[ \t]*\r?\n(.*?)^-----END \1-----",
    re.MULTILINE | re.DOTALL,
)
_EMPTY_LINE = re.compile(rb"\n[ \t\r]*\n")
_CERTIFICATES = (b"CERTIFICATE", b"X509 CERTIFICATE", b"TRUSTED CERTIFICATE")
Key = (
    rsa.RSAPrivateKey
    | ec.EllipticCurvePrivateKey
    | ed25519.Ed25519PrivateKey
    | ed448.Ed448PrivateKey
)


def certificates_in(data: bytes) -> list[x509.Certificate]:
    """Return all certificates that can be parsed, in their order."""
    found = []
    for label, text in _blocks_in(data):
        if label in _CERTIFICATES:
            with suppress(ValueError):
                der = _first_value(binascii.a2b_base64(text))
                found.append(x509.load_der_x509_certificate(der))
    return found


def _first_value(der: bytes) -> bytes:
    """Cut off what follows the certificate: `openssl x509 -trustout` adds its trusted uses."""
    size = der[1] if len(der) > 1 else 0
    if size < 0x80:
        return der[: 2 + size]
    start = 2 + size - 0x80  # of the contents: the length takes size - 0x80 bytes
    return der[: start + int.from_bytes(der[2:start], "big")]


def _blocks_in(data: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield label and text of each block.

    As in OpenSSL, a block with an empty line is ignored, unless the line follows headers.
    """
    for label, text in _BLOCK.findall(data):
        if b":" in text or not _EMPTY_LINE.search(text.strip()):
            yield label, text


def key_in(data: bytes) -> Key:
    """Return the first private key.

    Raises:
        ValueError: no key can be used; the message says why.
    """
    for label, text in _blocks_in(data):
        if not label.endswith(b"PRIVATE KEY"):
            continue
        if label.startswith(b"ENCRYPTED") or b"ENCRYPTED" in text:
            raise ValueError("the key is encrypted")
        lines = [b"-----BEGIN %s-----" % label, *text.split(), b"-----END %s-----" % label]
        try:
            key = load_pem_private_key(b"\n".join(lines), None)
        except (ValueError, TypeError, UnsupportedAlgorithm) as error:
            raise ValueError("the key cannot be understood") from error
        if not isinstance(key, Key):
            raise ValueError("the key is neither RSA, nor ECDSA, nor Ed25519, nor Ed448")
        return key
    raise ValueError("there is no key")


def belong_together(certificate: x509.Certificate, key: Key) -> bool:
    """Whether the certificate is for this key."""
    how = Encoding.DER, PublicFormat.SubjectPublicKeyInfo
    return certificate.public_key().public_bytes(*how) == key.public_key().public_bytes(*how)
