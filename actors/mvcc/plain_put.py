"""Decodes a plain put from its bytes: a key and a value, and perhaps a lease.

Parsing a put with protobuf would take longer, and copy the value twice.
Source: etcd api/etcdserverpb/rpc.proto (PutRequest); protobuf encoding guide.
"""

from trioetcd.wire.pb.varint import decode_length, decode_signed


def find_put(data: bytes, at: int, end: int) -> tuple[int, int, int, int] | None:
    """Locate the fields of the PutRequest data[at:end]; None if it has options or no value.

    Returns the end of the key, which begins at `at + 2`, start and end of the value, and the lease.
    """
    # key = 1, value = 2, lease = 3.
    try:
        key_bytes = data[at + 1]
        key_end = at + 2 + key_bytes
        if data[at] != 0x0A or not 0 < key_bytes < 0x80 or data[key_end] != 0x12:
            return None
        size, start = data[key_end + 1], key_end + 2
        if size > 0x7F:
            size, start = decode_length(data, key_end + 1)
        value_end = stop = start + size
        lease = 0
        if stop < end and data[stop] == 0x18:
            lease, stop = decode_signed(data, stop + 1)
    except IndexError, ValueError:
        return None
    return (key_end, start, value_end, lease) if stop == end <= len(data) else None
