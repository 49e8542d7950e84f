"""ASN.1 schemas of certificates and revocation lists, and their decoding with pyasn1.

The schemas are as tolerant as Go's crypto/x509: lists may be empty, sets need not be sorted, and
default values may be written out.  `cryptography` rejects all of these, and more with each release.
Fields of type `RAW` keep their encoding, and are decoded separately or not at all.
Source: RFC 5280 appendix A; RFC 4055 §3.1; X.690 §8, §10.
"""

from __future__ import annotations

import datetime
import re
from typing import Any

from pyasn1.codec.ber.encoder import encode
from pyasn1.codec.der import decoder
from pyasn1.error import PyAsn1Error
from pyasn1.type import namedtype, tag, univ

Schema = Any  # pyasn1 has no type annotations
Value = Any

MAX_OID_ARC = 2**31 - 1  # Go's limit
NULL = b"\x05\x00"
SEQUENCE_TAG = 0x30


class Malformed(ValueError):
    """A certificate or revocation list that etcd cannot parse."""


# -- Schemas


def _sequence(**fields: Schema) -> Schema:
    """Make a SEQUENCE; a field whose name starts with `optional_` may be absent."""
    types = (
        namedtype.OptionalNamedType(name.removeprefix("optional_"), schema)
        if name.startswith("optional_")
        else namedtype.NamedType(name, schema)
        for name, schema in fields.items()
    )
    return univ.Sequence(componentType=namedtype.NamedTypes(*types))


def _list_of(schema: Schema) -> Schema:
    return univ.SequenceOf(componentType=schema)


def _implicit(number: int, schema: Schema) -> Schema:
    return schema.subtype(implicitTag=tag.Tag(tag.tagClassContext, tag.tagFormatSimple, number))


def _explicit(number: int, schema: Schema) -> Schema:
    return schema.subtype(explicitTag=tag.Tag(tag.tagClassContext, tag.tagFormatSimple, number))


RAW = univ.Any()
INTEGER = univ.Integer()
OID = univ.ObjectIdentifier()
BITS = univ.BitString()
OCTETS = univ.OctetString()
_BOOLEAN = univ.OctetString(tagSet=univ.Boolean.tagSet)  # pyasn1 accepts any byte for TRUE
RAW_LIST = _list_of(RAW)

SIGNED = _sequence(body=RAW, algorithm=RAW, signature=BITS)  # a certificate or a CRL
CERTIFICATE_BODY = _sequence(
    optional_version=_explicit(0, INTEGER),
    serial=INTEGER,
    algorithm=RAW,
    issuer=RAW,
    validity=_sequence(not_before=RAW, not_after=RAW),
    subject=RAW,
    key_info=RAW,
    optional_issuer_id=_implicit(1, BITS),
    optional_subject_id=_implicit(2, BITS),
    optional_extensions=_explicit(3, RAW),
)
ALGORITHM = _sequence(oid=OID, optional_parameters=RAW)
PSS_PARAMETERS = _sequence(
    hash=_explicit(0, ALGORITHM),
    mask=_explicit(1, ALGORITHM),
    salt_length=_explicit(2, INTEGER),
    optional_trailer=_explicit(3, INTEGER),
)
KEY_INFO = _sequence(algorithm=ALGORITHM, key=BITS)
RSA_KEY = _sequence(modulus=INTEGER, exponent=INTEGER)
NAME = _list_of(univ.SetOf(componentType=_sequence(oid=OID, value=RAW)))

EXTENSIONS = _list_of(_sequence(oid=OID, optional_critical=_BOOLEAN, value=OCTETS))
BASIC_CONSTRAINTS = _sequence(optional_is_ca=_BOOLEAN, optional_path_length=INTEGER)
OID_LIST = _list_of(OID)
NAME_CONSTRAINTS = _sequence(
    optional_permitted=_implicit(0, _list_of(RAW_LIST)),
    optional_excluded=_implicit(1, _list_of(RAW_LIST)),
)
POLICIES = _list_of(_sequence(oid=OID, optional_qualifiers=RAW))
POLICY_MAPPINGS = _list_of(_sequence(issuer=OID, subject=OID))
POLICY_CONSTRAINTS = _sequence(
    optional_require_explicit=_implicit(0, INTEGER),
    optional_inhibit_mapping=_implicit(1, INTEGER),
)
DISTRIBUTION_POINTS = _list_of(RAW_LIST)
ACCESS_DESCRIPTIONS = _list_of(_sequence(method=OID, location=RAW))

REVOKED_CERTIFICATES = _list_of(_sequence(serial=INTEGER, time=RAW, optional_extensions=RAW))


# -- Decoding.  Every function raises Malformed.


def decode(data: bytes, schema: Schema, what: str) -> Value:
    """Decode `data`, which holds exactly one value; `what` names it in errors."""
    value, rest = decode_first(data, schema, what)
    if rest:
        raise Malformed(f"trailing data after {what}")
    return value


def decode_first(data: bytes, schema: Schema, what: str) -> tuple[Value, bytes]:
    """Decode the first value of `data`; also return the bytes that follow it."""
    try:
        value, rest = decoder.decode(data, asn1Spec=schema)
        shortest = len(encode(value))
    # pyasn1 lets the built-in errors escape for some damaged inputs.
    except (PyAsn1Error, ValueError, TypeError, LookupError, OverflowError) as error:
        raise Malformed(f"invalid {what}") from error
    if shortest < len(data) - len(rest):  # pyasn1 tolerates padded lengths and integers
        raise Malformed(f"{what} is not in DER")
    return value, bytes(rest)


def tag_and_contents(raw: Value) -> tuple[int, bytes]:
    """Split a `RAW` field, whose type is only known from its tag."""
    data = bytes(raw)
    length_bytes = data[1] - 0x80 if data[1] > 0x80 else 0
    contents = data[2 + length_bytes :]
    if data[0] & 0x1F == 0x1F or (length_bytes and (len(contents) < 0x80 or data[2] == 0)):
        raise Malformed("a tag or length is not in DER")
    return data[0], contents


def optional_bytes(value: Value) -> bytes:
    return bytes(value) if value.isValue else b""


def optional_integer(value: Value) -> int | None:
    return int(value) if value.isValue else None


def boolean(value: Value) -> bool:
    """Read an optional BOOLEAN whose default is FALSE."""
    if value.isValue and bytes(value) not in (b"\x00", b"\xff"):
        raise Malformed("invalid BOOLEAN")
    return optional_bytes(value) == b"\xff"


def oid(value: Value) -> str:
    if max(value) > MAX_OID_ARC:
        raise Malformed("an object identifier has a number of more than 31 bits")
    return str(value)


_STRING_TYPES = {  # by tag: the encoding, and the characters that Go allows
    0x0C: ("utf-8", ".*"),  # UTF8String
    0x12: ("ascii", "[0-9 ]*"),  # NumericString
    0x13: ("ascii", "[A-Za-z0-9 '()+,./:=?*&-]*"),  # PrintableString, with * and & in addition
    0x14: ("latin-1", ".*"),  # T61String
    0x16: ("ascii", ".*"),  # IA5String
    0x1E: ("utf-16-be", "[\0-\ufdcf\ufdf0-\ufffd]*"),  # BMPString
}


def text(raw: Value) -> str | None:
    """Read a string; None if the field has another type."""
    kind, contents = tag_and_contents(raw)
    if kind not in _STRING_TYPES:
        return None
    encoding, allowed = _STRING_TYPES[kind]
    try:
        string = contents.decode(encoding)
    except UnicodeDecodeError as error:
        raise Malformed(f"a string is not {encoding}") from error
    if not re.fullmatch(allowed, string, re.DOTALL):
        raise Malformed(f"{string!r} has characters that its string type forbids")
    return string.removesuffix("\0") if encoding == "utf-16-be" else string


_ZONE = rb"(Z|[+-](?!0000)\d\d[0-5]\d)"
_TIME_TYPES = {
    0x17: re.compile(rb"(\d\d)(\d\d)(\d\d)(\d\d)(\d\d)(\d\d)?" + _ZONE),  # UTCTime
    0x18: re.compile(rb"(\d{4})(\d\d)(\d\d)(\d\d)(\d\d)(\d\d)" + _ZONE),  # GeneralizedTime
}


def time(raw: Value) -> datetime.datetime:
    """Read a time, and return it in UTC."""
    kind, contents = tag_and_contents(raw)
    match = _TIME_TYPES[kind].fullmatch(contents) if kind in _TIME_TYPES else None
    if match is None:
        raise Malformed("invalid time")
    *digits, zone = match.groups(b"0")
    year, month, day, hour, minute, second = map(int, digits)
    if len(digits[0]) == 2:
        year += 1900 if year >= 50 else 2000
    try:
        moment = datetime.datetime(max(year, 1), month, day, hour, minute, second, 0, datetime.UTC)
        if zone != b"Z":
            offset = datetime.timedelta(hours=int(zone[1:3]), minutes=int(zone[3:]))
            moment += offset if zone.startswith(b"-") else -offset
    except (ValueError, OverflowError) as error:
        raise Malformed("invalid time") from error
    return moment
