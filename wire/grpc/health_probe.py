"""The read with which a client checks that an endpoint serves, and how a server recognizes it."""

from collections.abc import Container

# Members without a leader refuse such calls, and close such streams.
HAS_LEADER = ((b"hasleader", b"true"),)

PROBE_PATH = "/etcdserverpb.KV/Range"
PROBE = b"\x0a\x06health\x48\x01"  # RangeRequest: key (field 1), as in etcdctl; count_only (9)
LOCAL_PROBE = PROBE + b"\x38\x01"  # serializable (field 7)
_MARK = "trioetcd-probe"  # the header field that tells it from a caller's read
PROBE_FIELDS = (*HAS_LEADER, (_MARK.encode(), b"true"))


def is_probe(path: str, request: bytes, metadata: Container[str]) -> bool:
    """Whether a call that a server has received is a probe, and nothing more."""
    return _MARK in metadata and path == PROBE_PATH and request in (PROBE, LOCAL_PROBE)
