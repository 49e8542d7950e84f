"""Encoder for stored KeyValue messages, which is faster than the generated class.

One message is made for every change, and copied from then on.
Field numbers: key 1, create_revision 2, mod_revision 3, version 4, value 5, lease 6.  Fields are in
that order and zero fields are left out.  The hash of the key space depends on it.
Source: etcd api/mvccpb/kv.proto.
"""

from __future__ import annotations

from trioetcd.wire.pb import mvccpb
from trioetcd.wire.pb.varint import decode, encode, encode_length, encode_signed

_join = b"".join


def encode_put(key: bytes, value: bytes, create: int, mod: int, version: int, lease: int) -> bytes:
    """Return the stored form of a put."""
    mod_bytes = encode(mod)
    create_bytes = mod_bytes if create == mod else encode(create)
    size, version_bytes = encode_length(len(key)), encode(version)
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


def encode_puts(
    keys: list[bytes], values: list[bytes], lives: list[tuple[int, int]], revisions: range
) -> list[bytes]:
    """Do as `encode_put` for each of the revisions, with values and without leases.

    `lives` has the create revision and the version of each key.
    """
    mods = [encode(main) for main in revisions]
    return [
        _join(
            (b"\x0a", encode_length(len(key)), key, b"\x10",
             mod if version == 1 else encode(create), b"\x18", mod, b"\x20", encode(version),
             b"\x2a", encode_length(len(value)), value)
        )
        for key, value, (create, version), mod in zip(keys, values, lives, mods, strict=True)
    ]  # fmt: skip


def encode_tombstone(key: bytes) -> bytes:
    """Return the stored form of a deletion: field 1, the key, and nothing else."""
    return b"\x0a" + encode(len(key)) + key


def is_created_at(keyvalue: bytes, key: bytes, revision: int) -> bool:
    """Return whether a stored KeyValue, which has this key, has this create revision."""
    after_key = 1 + len(encode_length(len(key))) + len(key)
    return keyvalue.startswith(b"\x10" + encode(revision), after_key)


def key_of(keyvalue: bytes) -> bytes:
    """Return the key of a stored KeyValue without parsing the value."""
    if keyvalue[:1] != b"\x0a":  # no field 1: an empty put; see `restoration.py`
        return mvccpb.KeyValue.FromString(keyvalue).key
    size, at = keyvalue[1], 2
    if size > 0x7F:
        size, at = decode(keyvalue, 1)
    return keyvalue[at : at + size]
