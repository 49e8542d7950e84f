"""Certificate revocation lists (CRLs).

As in etcd, only the serial numbers count: a list's issuer, signature and dates are not checked.
Source: RFC 5280 §5; etcd client/pkg/transport/listener_tls.go (checkCRL).
"""

from cryptography import x509

from trioetcd.wire.certificates import asn1
from trioetcd.wire.certificates.asn1 import Malformed
from trioetcd.wire.certificates.pem import pem_blocks


def revoked_serials(data: bytes) -> frozenset[int]:
    """Return the serial numbers of all lists in a PEM or DER file, without their signs.

    Raises:
        Malformed: there is no list, or one of them is damaged.
    """
    return frozenset(abs(serial) for der in _lists_in(data) for serial in _serials_in(der))


def _lists_in(data: bytes) -> list[bytes]:
    if expected := data.count(b"-----BEGIN X509 CRL"):
        lists = [block.der for block in pem_blocks(data) if block.label == "X509 CRL"]
        if len(lists) < expected:
            raise Malformed("a PEM block is damaged")
        return lists
    lists = []
    while data.strip() or not lists:
        der, data = asn1.decode_first(data, asn1.RAW, "CRL")
        lists.append(der)
    return lists


def _serials_in(der: bytes) -> list[int]:
    """Try `cryptography` first: it rejects some valid lists, but is three times as fast."""
    try:
        return [entry.serial_number for entry in x509.load_der_x509_crl(der)]
    except ValueError, x509.InvalidVersion:
        return _tolerant_serials_in(der)


def _tolerant_serials_in(der: bytes) -> list[int]:
    body = asn1.decode(der, asn1.SIGNED, "CRL")["body"]
    fields = asn1.decode(body, asn1.RAW_LIST, "CRL")
    if fields and fields[0][0] == asn1.INTEGER.tag:  # the version, which is optional
        del fields[0]
    if len(fields) < 3:  # algorithm, issuer and time of issue
        raise Malformed("invalid CRL")
    asn1.time(fields[2])
    return [
        entry["serial"]
        for field in fields[3:]
        if field[0] == asn1.SEQUENCE_TAG
        for entry in asn1.decode(field, asn1.REVOKED_CERTIFICATES, "CRL entry")
    ]
