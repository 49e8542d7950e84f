"""Reads and writes the request inside a log entry, an InternalRaftRequest.

The request's bytes are in the entry exactly as the client sent them, so the entry is sliced, not
parsed. Only the request itself is parsed, once.
Source: etcd api/etcdserverpb/raft_internal.proto.
"""

import re
from collections.abc import Iterable
from functools import lru_cache

from google.protobuf.message import DecodeError

from trioetcd.actors.auth.tokens import Principal
from trioetcd.actors.raft.types import Entry
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.pb.lenient_parser import parse
from trioetcd.wire.pb.varint import decode, encode, encode_length, encode_run

FIELDS: dict[str, int] = {
    field.name: field.number for field in etcdserverpb.InternalRaftRequest.DESCRIPTOR.fields
}
NAMES = {number: name for name, number in FIELDS.items()}
ID, HEADER = FIELDS["ID"], FIELDS["header"]

_LENGTH_DELIMITED = 2
_HEADER_TAG = encode(HEADER << 3 | _LENGTH_DELIMITED)
# A header with a length of one byte, which begins with RequestHeader.ID (field 1).
_SHORT_HEADER = re.compile(
    re.escape(_HEADER_TAG) + rb"[\x00-\x7f](\x08[\x80-\xff]{0,9}[\x00-\x7f])(.*)", re.DOTALL
)
CACHED_USERS = 1024  # whose fields in a header are kept, encoded and decoded


class Malformed(Exception):
    """The data is no InternalRaftRequest, or has no request in it."""


def tag_of(name: str) -> bytes:
    """Protobuf tag of the request `name` ("put", "txn", …) in an entry."""
    return encode(FIELDS[name] << 3 | _LENGTH_DELIMITED)


_WITH_VALUES = (tag_of("put"), tag_of("txn"))


def wrap(tag: bytes, payload: bytes, header: bytes) -> bytes:
    """Build an entry's data around a client's request, which is not parsed."""
    return b"".join((tag, encode_length(len(payload)), payload, header))


def header_field(request_id: int, username: str = "", auth_revision: int = 0) -> bytes:
    """Encode the field `header` of an InternalRaftRequest."""
    header = _encode_user(username, auth_revision)
    if request_id:
        header = b"\x08" + encode(request_id) + header  # RequestHeader: ID = 1
    return _HEADER_TAG + encode_length(len(header)) + header


@lru_cache(CACHED_USERS)
def _encode_user(username: str, auth_revision: int) -> bytes:
    """Encode the fields of a RequestHeader that follow its ID."""
    header = etcdserverpb.RequestHeader(username=username, auth_revision=auth_revision)
    return header.SerializeToString()


def _decode_user(fields: bytes) -> Principal:
    """Decode fields of a RequestHeader.  Raises Malformed."""
    try:
        header = parse(etcdserverpb.RequestHeader, fields)
    except DecodeError as error:
        raise Malformed(str(error)) from error
    return Principal(header.username, header.auth_revision)


_decode_known_user = lru_cache(CACHED_USERS)(_decode_user)


def header_fields(first_id: int) -> list[bytes]:
    """Return `header_field` without a user for a run of ids; see `varint.encode_run`."""
    numbers = encode_run(first_id)
    before = _HEADER_TAG + encode(1 + len(numbers[0])) + b"\x08"  # RequestHeader: ID = 1
    return [before + number for number in numbers]


def unwrap(data: bytes) -> tuple[int, bytes]:
    """Return the field number and the bytes of the request in an entry's data.

    Raises:
        Malformed: the data holds no request.
    """
    number, start, end = locate(data)
    return number, data[start:end]


def locate(data: bytes) -> tuple[int, int, int]:
    """Like `unwrap`, but return where the request starts and ends."""
    if len(data) > 2:
        first, length, more = data[0], data[1], data[2]
        # A one-byte tag, which all requests have.
        if first & 0x87 == _LENGTH_DELIMITED and first >> 3 != ID:
            start = 2
            if length > 0x7F:  # a varint of two bytes, unless the second continues it
                length, start = length & 0x7F | more << 7, 3
            end = start + length
            if end <= len(data) and (start == 2 or more < 0x80):
                return first >> 3, start, end
    return _locate_any(data)


def request_id(data: bytes) -> int:
    """The request id that the proposer gave an entry; 0 if it has none, or is no request."""
    try:
        if data[:1] in _WITH_VALUES:  # parsing it would copy its values
            data = data[locate(data)[2] :]
        request = etcdserverpb.InternalRaftRequest.FromString(data)
    except Malformed, DecodeError, UnicodeDecodeError:
        return 0
    return request.ID or request.header.ID


def user_of(data: bytes, request_end: int = 0) -> Principal:
    """User and auth revision for which an entry was proposed; ("", 0) without authentication.

    The header usually follows the request, so it is found sooner with the end from `locate`.

    Raises:
        Malformed: the data is no InternalRaftRequest.
    """
    at, end = 0, len(data)
    found = _SHORT_HEADER.match(data, request_end)
    if found and data[found.start(1) - 1] == end - found.start(1):  # its length is right
        return _decode_known_user(found[2])
    try:
        while at < end:
            key, at = decode(data, at)
            if key & 7 == _LENGTH_DELIMITED:
                length, at = decode(data, at)
                if key >> 3 == HEADER:
                    return _decode_user(data[at : at + length])
                at += length
            elif key & 7:
                raise Malformed(f"wire type {key & 7}")
            else:
                _, at = decode(data, at)
    except ValueError as error:
        raise Malformed(str(error)) from error
    return Principal("", 0)


def _locate_any(data: bytes) -> tuple[int, int, int]:
    """`locate` for any order of the fields."""
    at = 0
    try:
        while at < len(data):
            key, at = decode(data, at)
            number, kind = key >> 3, key & 7
            if kind == 0:
                _, at = decode(data, at)
            elif kind == _LENGTH_DELIMITED:
                length, at = decode(data, at)
                if at + length > len(data):
                    raise Malformed("request is cut short")
                if number != HEADER:
                    return number, at, at + length
                at += length
            else:
                raise Malformed(f"wire type {kind}")
    except ValueError as error:
        raise Malformed(str(error)) from error
    raise Malformed("no request")


_JUMP_TAG = tag_of("revision_jump")
_OWN_TAGS = (tag_of("quota_set"), tag_of("quota_remove"), _JUMP_TAG)


def are_beyond_etcd(entries: Iterable[Entry]) -> bool:
    """Whether an entry has a request that only trioetcd can apply."""
    return any(entry.data.startswith(_OWN_TAGS) for entry in entries)


def have_jump(entries: Iterable[Entry]) -> bool:
    """Whether an entry makes the revision jump."""
    return any(entry.data.startswith(_JUMP_TAG) for entry in entries)
