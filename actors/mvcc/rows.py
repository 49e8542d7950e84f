"""The rows of bucket KEY: a revision as the key, and an encoded KeyValue as the value.

A revision is (main, sub): main counts the transactions that changed something, and sub the changes
within one.  The row key is etcd's: both numbers in big-endian form with `_` between them, followed
by `t` for a deletion.  Rows are therefore sorted by revision.

KeyValues are encoded by hand, which is faster than the generated class.  Field numbers: key 1,
create_revision 2, mod_revision 3, version 4, value 5, lease 6.  Fields are in that order and zero
fields are left out, because the hash of the key space depends on the exact bytes.
Source: etcd server/storage/mvcc/revision.go, api/mvccpb/kv.proto.
"""

import struct
from collections.abc import Callable
from operator import itemgetter
from typing import cast

from google.protobuf.message import DecodeError

from trioetcd.actors.backend.errors import DatabaseDamaged
from trioetcd.wire.pb import mvccpb
from trioetcd.wire.pb.varint import decode, encode, encode_length, encode_signed
from trioetcd.wire.support.crc import crc32c

_ROW = struct.Struct(">Q1sQ")

FIRST_REVISION = 1  # of an empty store
NEVER_COMPACTED = -1

ROW_BYTES = _ROW.size
TOMBSTONE_BYTES = _ROW.size + 1

pack_row_key = _ROW.pack
"""Like `row_key`, with the arguments (main, b"_", sub); it saves a call in the hottest code."""


def row_key(main: int, sub: int) -> bytes:
    """Return the row key of a put."""
    return pack_row_key(main, b"_", sub)


def tombstone_key(main: int, sub: int) -> bytes:
    """Return the row key of a deletion."""
    return pack_row_key(main, b"_", sub) + b"t"


parse_row_key = cast("Callable[[bytes], tuple[int, bytes, int]]", _ROW.unpack_from)
"""Return (main, b"_", sub) of the row key of a put or a deletion."""


def checked_rows(rows: list[tuple[bytes, bytes]]) -> list[tuple[bytes, bytes]]:
    """Return scanned rows.  Raises DatabaseDamaged if `parse_row_key` would fail on one."""
    if rows and min(map(len, map(itemgetter(0), rows))) < ROW_BYTES:
        raise DatabaseDamaged("the key of a row is no revision")
    return rows


def is_tombstone(row: bytes) -> bool:
    return len(row) == TOMBSTONE_BYTES


# -- Seals: what the index keeps of a row besides its main revision.  They sort by sub-revision.

CRC_BITS = 32
CRC_MASK = (1 << CRC_BITS) - 1


def seal_of(sub: int, keyvalue: bytes) -> int:
    """Return one number for the sub-revision of a row and the CRC of its value."""
    return sub << CRC_BITS | crc32c(keyvalue)


def sub_of(seal: int) -> int:
    return seal >> CRC_BITS


# -- Values

_join = b"".join
_parse = mvccpb.KeyValue.FromString


def parse_row(keyvalue: bytes) -> mvccpb.KeyValue:
    """Parse a stored KeyValue.  Raises DatabaseDamaged."""
    try:
        return _parse(keyvalue)
    except DecodeError as error:
        raise DatabaseDamaged("a row is no KeyValue") from error


def encode_put(key: bytes, value: bytes, create: int, mod: int, version: int, lease: int) -> bytes:
    """Return the stored form of a put."""
    mod_bytes = encode(mod)
    create_bytes = mod_bytes if create == mod else encode(create)
    size, version_bytes = encode_length(len(key)), encode_length(version)
    # Two complete tuples, because concatenating tuples costs as much as the join.
    if value:
        row = _join(
            (b"\x0a", size, key, b"\x10", create_bytes, b"\x18", mod_bytes, b"\x20", version_bytes,
             b"\x2a", encode_length(len(value)), value)
        )  # fmt: skip
    else:
        row = _join(
            (b"\x0a", size, key, b"\x10", create_bytes, b"\x18", mod_bytes, b"\x20", version_bytes)
        )
    return row + b"\x30" + encode_signed(lease) if lease else row


def encode_tombstone(key: bytes) -> bytes:
    """Return the stored form of a deletion: field 1, the key, and nothing else."""
    return b"\x0a" + encode_length(len(key)) + key


def is_created_at(keyvalue: bytes, key: bytes, revision: int) -> bool:
    """Return whether a stored KeyValue, which has this key, has this create revision."""
    after_key = 1 + len(encode_length(len(key))) + len(key)
    return keyvalue.startswith(b"\x10" + encode(revision), after_key)


def key_of(keyvalue: bytes) -> bytes:
    """Return the key of a stored KeyValue without parsing the value."""
    if keyvalue[:1] != b"\x0a":  # no field 1: an empty put; see `store._parse_rows`
        return parse_row(keyvalue).key
    try:
        size, at = keyvalue[1], 2
        if size > 0x7F:
            size, at = decode(keyvalue, 1)
    except IndexError, ValueError:
        return parse_row(keyvalue).key
    return keyvalue[at : at + size]
