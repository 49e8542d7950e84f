"""ASN.1 schemas of certificates and revocation lists, and their decoding from DER.

A value is a tag, a length and the contents: `30 03 02 01 05` is a SEQUENCE of three bytes, which
hold the INTEGER 5.  The schemas are as tolerant as Go's crypto/x509: lists may be empty, sets need
not be sorted, and default values may be written out.  `cryptography` rejects all of these, and more
with each release, and pyasn1 takes as long for a certificate as the rest of the handshake does.
Fields of type `RAW` keep their encoding, and are decoded separately or not at all.  Decoding thus
goes only as deep as the schema, however deeply the input is nested.
Source: RFC 5280 appendix A; RFC 4055 §3.1; X.690 §8, §10.
"""

import datetime
import re
from collections.abc import Callable
from typing import Any, NamedTuple

Value = Any  # its type depends on the schema

MAX_OID_ARC = 2**31 - 1  # Go's limit for each number of an object identifier
MAX_WIDE_OID_ARC = 2**147 - 1  # where Go has no limit: 21 bytes, which is enough for a UUID
NULL = b"\x05\x00"
SEQUENCE_TAG, _SET_TAG = 0x30, 0x31
_CONTEXT, _CONSTRUCTED, _TAG_NUMBER = 0x80, 0x20, 0x1F  # bits of a tag
_KEY_USAGE_BITS = 9


class Malformed(ValueError):
    """A certificate or revocation list that etcd cannot parse."""


class Schema(NamedTuple):
    """An ASN.1 type."""

    tag: int | None  # None matches every tag
    convert: Callable[[bytes], Value]  # decodes the contents; raises ValueError or IndexError


def decode(data: bytes, schema: Schema, what: str) -> Value:
    """Decode `data`, which holds exactly one value.  Raises Malformed, which names it `what`."""
    value, rest = decode_first(data, schema, what)
    if rest:
        raise Malformed(f"trailing data after {what}")
    return value


def decode_first(data: bytes, schema: Schema, what: str) -> tuple[Value, bytes]:
    """Like `decode`, for the first value of `data`; also return the bytes that follow it."""
    try:
        value, end = _read(data, 0, schema)
    except (ValueError, IndexError) as error:
        raise Malformed(f"invalid {what}") from error
    return value, data[end:]


def _read(data: bytes, start: int, schema: Schema) -> tuple[Value, int]:
    """Decode the value at the offset `start`; also return the offset at which it ends."""
    tag, at = data[start], start + 1
    if tag & _TAG_NUMBER == _TAG_NUMBER:  # a larger number follows, up to a byte below 0x80
        while data[at] >= 0x80:
            at += 1
        at += 1
    size, at = data[at], at + 1
    if size >= 0x80:  # the long form: this byte counts the bytes of the length
        length_bytes = size - 0x80
        size = int.from_bytes(data[at : at + length_bytes])
        is_padded = size < 0x80 or data[at] == 0
        if not 0 < length_bytes <= 8 or (is_padded and schema is not RAW):
            raise ValueError("the length is not in DER")
        at += length_bytes
    end = at + size
    if end > len(data):
        raise ValueError("the value is cut short")
    if tag == schema.tag:
        return schema.convert(data[at:end]), end
    if schema is RAW and tag & ~_CONSTRUCTED:  # no type has the number 0
        return data[start:end], end
    raise ValueError("the value has another type")


# -- Simple types


def _boolean(contents: bytes) -> bool:
    if contents not in (b"\x00", b"\xff"):
        raise ValueError("invalid BOOLEAN")
    return contents == b"\xff"


def _integer(contents: bytes) -> int:
    if len(contents) > 1 and (contents[0], contents[1] >> 7) in ((0x00, 0), (0xFF, 1)):
        raise ValueError("the first byte of an INTEGER only repeats its sign")
    return int.from_bytes(contents, signed=True)


def _bits(contents: bytes) -> bytes:
    """Align a BIT STRING to the right.  Its first byte counts the unused bits of its last byte."""
    unused, data = contents[0], contents[1:]
    if unused > (7 if data else 0):
        raise ValueError("invalid BIT STRING")
    return (int.from_bytes(data) >> unused).to_bytes(len(data))


def _key_usage(contents: bytes) -> frozenset[int]:
    """Return the numbers of the bits that are set, counted from the left."""
    size = min(8 * len(_bits(contents)) - contents[0], _KEY_USAGE_BITS)
    return frozenset(bit for bit in range(size) if contents[1 + bit // 8] & (0x80 >> bit % 8))


def _oid(contents: bytes, max_arc: int = MAX_OID_ARC) -> str:
    """Return the dotted form.  Each number has 7 bits per byte, and ends with a byte below 0x80."""
    arcs, arc = [], 0
    for byte in contents:
        arc = (arc << 7) | (byte & 0x7F)
        if arc > max_arc or (byte == 0x80 and not arc):
            raise ValueError("a number of an object identifier is too large, or padded")
        if byte < 0x80:
            arcs.append(arc)
            arc = 0
    if arc:
        raise ValueError("an object identifier is cut short")
    first = min(arcs[0] // 40, 2)  # the first two numbers are stored as one
    arcs[:1] = first, arcs[0] - 40 * first
    return ".".join(map(str, arcs))


# -- Composite types


def _sequence(**fields: Schema) -> Schema:
    """Make a SEQUENCE, which becomes a dict.  A field `optional_NAME` is None if it is absent."""
    layout = [
        (name.removeprefix("optional_"), name.startswith("optional_"), schema)
        for name, schema in fields.items()
    ]

    def convert(contents: bytes) -> dict[str, Value]:
        values: dict[str, Value] = {}
        at = 0
        for name, is_optional, schema in layout:
            if is_optional and (at == len(contents) or schema.tag not in (contents[at], None)):
                values[name] = None
            else:
                values[name], at = _read(contents, at, schema)
        if at < len(contents):
            raise ValueError("a SEQUENCE has too many fields")
        return values

    return Schema(SEQUENCE_TAG, convert)


def _list_of(schema: Schema, tag: int = SEQUENCE_TAG) -> Schema:
    def convert(contents: bytes) -> list[Value]:
        values, at = [], 0
        while at < len(contents):
            value, at = _read(contents, at, schema)
            values.append(value)
        return values

    return Schema(tag, convert)


def _implicit(number: int, schema: Schema) -> Schema:
    """Replace the tag of a type by the number of a field."""
    form = _CONSTRUCTED if schema.tag == SEQUENCE_TAG else 0
    return Schema(_CONTEXT | form | number, schema.convert)


def _explicit(number: int, schema: Schema) -> Schema:
    """Wrap a value, with its own tag, in the number of a field."""
    return Schema(_CONTEXT | _CONSTRUCTED | number, lambda data: decode(data, schema, "field"))


# -- Schemas

RAW = Schema(None, bytes)
_BOOLEAN = Schema(0x01, _boolean)
INTEGER = Schema(0x02, _integer)
BITS = Schema(0x03, _bits)
KEY_USAGE = Schema(0x03, _key_usage)
OCTETS = Schema(0x04, bytes)
OID = Schema(0x06, _oid)
_WIDE_OID = Schema(0x06, lambda contents: _oid(contents, MAX_WIDE_OID_ARC))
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
    optional_extensions=Schema(_CONTEXT | _CONSTRUCTED | 3, bytes),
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
NAME = _list_of(_list_of(_sequence(oid=OID, value=RAW), _SET_TAG))

EXTENSIONS = _list_of(_sequence(oid=OID, optional_critical=_BOOLEAN, value=OCTETS))
BASIC_CONSTRAINTS = _sequence(optional_is_ca=_BOOLEAN, optional_path_length=INTEGER)
OID_LIST = _list_of(OID)
NAME_CONSTRAINTS = _sequence(
    optional_permitted=_implicit(0, _list_of(RAW_LIST)),
    optional_excluded=_implicit(1, _list_of(RAW_LIST)),
)
POLICIES = _list_of(_sequence(oid=_WIDE_OID, optional_qualifiers=RAW))
POLICY_MAPPINGS = _list_of(_sequence(issuer=_WIDE_OID, subject=_WIDE_OID))
POLICY_CONSTRAINTS = _sequence(
    optional_require_explicit=_implicit(0, INTEGER),
    optional_inhibit_mapping=_implicit(1, INTEGER),
)
DISTRIBUTION_POINTS = _list_of(RAW_LIST)
ACCESS_DESCRIPTIONS = _list_of(_sequence(method=_WIDE_OID, location=RAW))

REVOKED_CERTIFICATES = _list_of(_sequence(serial=INTEGER, time=RAW, optional_extensions=RAW))


# -- Fields of type `RAW`.  Every function raises Malformed.


def tag_and_contents(raw: bytes) -> tuple[int, bytes]:
    """Split a field whose type is only known from its tag."""
    if raw[0] & _TAG_NUMBER == _TAG_NUMBER:
        raise Malformed("a tag has more than one byte")
    return raw[0], decode(raw, Schema(raw[0], bytes), "length")


_STRING_TYPES = {  # by tag: the encoding, and the characters that Go allows
    0x0C: ("utf-8", ".*"),  # UTF8String
    0x12: ("ascii", "[0-9 ]*"),  # NumericString
    0x13: ("ascii", "[A-Za-z0-9 '()+,./:=?*&-]*"),  # PrintableString, with * and & in addition
    0x14: ("latin-1", ".*"),  # T61String
    0x16: ("ascii", ".*"),  # IA5String
    0x1E: ("utf-16-be", "[\0-\ufdcf\ufdf0-\ufffd]*"),  # BMPString
}


def text(raw: bytes) -> str | None:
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


def time(raw: bytes) -> datetime.datetime:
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
