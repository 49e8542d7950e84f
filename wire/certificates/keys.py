"""Keys and signatures: the algorithms that Go's crypto/x509 supports, and no others.

Source: RFC 3279, RFC 4055, RFC 5480, RFC 5758 and RFC 8410 for the identifiers.
"""

from contextlib import suppress
from typing import NamedTuple

from cryptography.exceptions import InternalError, InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519, padding, rsa
from cryptography.hazmat.primitives.serialization import load_der_private_key

from trioetcd.wire.certificates import asn1
from trioetcd.wire.certificates.asn1 import Malformed
from trioetcd.wire.certificates.pem import pem_blocks

type PublicKey = rsa.RSAPublicKey | ec.EllipticCurvePublicKey | ed25519.Ed25519PublicKey
PrivateKey = (
    rsa.RSAPrivateKey
    | ec.EllipticCurvePrivateKey
    | ed25519.Ed25519PrivateKey
    | ed448.Ed448PrivateKey
)

MAX_RSA_EXPONENT = 2**31 - 1  # Go's limit

_RSA, _EC, _ED25519 = "1.2.840.113549.1.1.1", "1.2.840.10045.2.1", "1.3.101.112"
_PSS, _MGF1 = "1.2.840.113549.1.1.10", "1.2.840.113549.1.1.8"
_CURVES = {
    "1.3.132.0.33": ec.SECP224R1(),
    "1.2.840.10045.3.1.7": ec.SECP256R1(),
    "1.3.132.0.34": ec.SECP384R1(),
    "1.3.132.0.35": ec.SECP521R1(),
}
_PSS_HASHES = {
    "2.16.840.1.101.3.4.2.1": hashes.SHA256(),
    "2.16.840.1.101.3.4.2.2": hashes.SHA384(),
    "2.16.840.1.101.3.4.2.3": hashes.SHA512(),
}


# -- Keys


def parse_public_key(key_info: bytes) -> PublicKey | None:
    """Parse a SubjectPublicKeyInfo; None for an unsupported algorithm.  Raises Malformed."""
    info = asn1.decode(key_info, asn1.KEY_INFO, "public key")
    algorithm, key = info["algorithm"]["oid"], info["key"]
    parameters = info["algorithm"]["parameters"] or b""
    try:
        if algorithm == _RSA:
            return _rsa_key(key, parameters)
        if algorithm == _EC:
            return _ec_key(key, parameters)
        if algorithm == _ED25519:
            if parameters:
                raise ValueError("Ed25519 key with parameters")
            return ed25519.Ed25519PublicKey.from_public_bytes(key)
    except (ValueError, OverflowError, UnsupportedAlgorithm) as error:
        raise Malformed(str(error)) from error
    return None


def _rsa_key(key: bytes, parameters: bytes) -> rsa.RSAPublicKey | None:
    if parameters != asn1.NULL:
        raise ValueError("RSA key missing NULL parameters")
    numbers = asn1.decode(key, asn1.RSA_KEY, "RSA key")
    modulus, exponent = numbers["modulus"], numbers["exponent"]
    if modulus <= 0 or exponent <= 0:
        raise ValueError("RSA key with a number that is not positive")
    if exponent > MAX_RSA_EXPONENT:
        return None
    return rsa.RSAPublicNumbers(exponent, modulus).public_key()


def _ec_key(key: bytes, parameters: bytes) -> ec.EllipticCurvePublicKey:
    curve = _CURVES.get(asn1.decode(parameters, asn1.OID, "ECDSA parameters"))
    if curve is None:
        raise ValueError("unsupported elliptic curve")
    if not key.startswith(b"\x04"):
        raise ValueError("the elliptic curve point is compressed")
    return ec.EllipticCurvePublicKey.from_encoded_point(curve, key)


def private_key_in(data: bytes) -> PrivateKey:
    """Return the first private key of a PEM file.

    Raises:
        ValueError: there is no usable key; the message says why.
    """
    for block in pem_blocks(data):
        if not block.label.endswith("PRIVATE KEY"):
            continue
        if block.is_encrypted:
            raise ValueError("the key is encrypted")
        try:
            key = load_der_private_key(block.der, None)
            if isinstance(key, ec.EllipticCurvePrivateKey):
                # cryptography 43 checks only here that the private value fits the public point.
                key.private_numbers().private_key()
        except (ValueError, TypeError, UnsupportedAlgorithm, InternalError) as error:
            raise ValueError("the key cannot be parsed") from error
        if not isinstance(key, PrivateKey):
            raise ValueError("the key is neither RSA, nor ECDSA, nor Ed25519, nor Ed448")
        return key
    raise ValueError("there is no key")


# -- Signatures


class SignatureAlgorithm(NamedTuple):
    """How a certificate is signed."""

    scheme: str  # "RSA", "RSA-PSS", "ECDSA" or "Ed25519"
    hash: hashes.HashAlgorithm

    def verifies(self, key: PublicKey | None, signature: bytes, message: bytes) -> bool:
        """Whether `signature` on `message` was made with `key`."""
        try:
            if self.scheme == "RSA" and isinstance(key, rsa.RSAPublicKey):
                key.verify(signature, message, padding.PKCS1v15(), self.hash)
            elif self.scheme == "RSA-PSS" and isinstance(key, rsa.RSAPublicKey):
                pss = padding.PSS(padding.MGF1(self.hash), self.hash.digest_size)
                key.verify(signature, message, pss, self.hash)
            elif self.scheme == "ECDSA" and isinstance(key, ec.EllipticCurvePublicKey):
                key.verify(signature, message, ec.ECDSA(self.hash))
            elif self.scheme == "Ed25519" and isinstance(key, ed25519.Ed25519PublicKey):
                key.verify(signature, message)
            else:
                return False
        except InvalidSignature, ValueError, UnsupportedAlgorithm:
            return False
        return True


_SIGNATURE_ALGORITHMS = {
    "1.2.840.113549.1.1.5": SignatureAlgorithm("RSA", hashes.SHA1()),
    "1.3.14.3.2.29": SignatureAlgorithm("RSA", hashes.SHA1()),  # written by Microsoft's makecert
    "1.2.840.113549.1.1.11": SignatureAlgorithm("RSA", hashes.SHA256()),
    "1.2.840.113549.1.1.12": SignatureAlgorithm("RSA", hashes.SHA384()),
    "1.2.840.113549.1.1.13": SignatureAlgorithm("RSA", hashes.SHA512()),
    "1.2.840.10045.4.1": SignatureAlgorithm("ECDSA", hashes.SHA1()),
    "1.2.840.10045.4.3.2": SignatureAlgorithm("ECDSA", hashes.SHA256()),
    "1.2.840.10045.4.3.3": SignatureAlgorithm("ECDSA", hashes.SHA384()),
    "1.2.840.10045.4.3.4": SignatureAlgorithm("ECDSA", hashes.SHA512()),
}


def parse_signature_algorithm(identifier: bytes) -> SignatureAlgorithm | None:
    """Parse an AlgorithmIdentifier; None for an unsupported algorithm.  Raises Malformed."""
    algorithm = asn1.decode(identifier, asn1.ALGORITHM, "signature algorithm")
    oid, parameters = algorithm["oid"], algorithm["parameters"] or b""
    if oid == _ED25519 and not parameters:
        return SignatureAlgorithm("Ed25519", hashes.SHA512())
    if oid == _PSS:
        with suppress(Malformed):
            return _pss_algorithm(parameters)
    return _SIGNATURE_ALGORITHMS.get(oid)


def _pss_algorithm(parameters: bytes) -> SignatureAlgorithm | None:
    """Go supports PSS with one hash for message and mask, and a salt as long as that hash."""
    pss = asn1.decode(parameters, asn1.PSS_PARAMETERS, "PSS parameters")
    mask = asn1.decode(pss["mask"]["parameters"] or b"", asn1.ALGORITHM, "PSS mask")
    digest = _pss_hash(pss["hash"])
    is_supported = (
        digest is not None
        and digest is _pss_hash(mask)
        and pss["mask"]["oid"] == _MGF1
        and pss["salt_length"] == digest.digest_size
        and pss["trailer"] in (None, 1)
    )
    return SignatureAlgorithm("RSA-PSS", digest) if digest and is_supported else None


def _pss_hash(algorithm: asn1.Value) -> hashes.HashAlgorithm | None:
    has_parameters = algorithm["parameters"] not in (None, asn1.NULL)
    return None if has_parameters else _PSS_HASHES.get(algorithm["oid"])
