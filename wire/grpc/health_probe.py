"""The reads with which a client checks that an endpoint serves, and how servers recognize them."""

from collections.abc import Container

# Members without a leader refuse such calls, and close such streams.
HAS_LEADER = ((b"hasleader", b"true"),)

PROBE_PATH = "/etcdserverpb.KV/Range"
_HEALTH = b"\x0a\x06health"  # RangeRequest: key (field 1), as in `etcdctl endpoint health`
PROBE = _HEALTH + b"\x48\x01"  # count_only (field 9)
LOCAL_PROBE = PROBE + b"\x38\x01"  # serializable (field 7)
MEMBERS_PATH = "/etcdserverpb.Cluster/MemberList"
MEMBERS_PROBE = b"\x08\x01"  # MemberListRequest: linearizable (field 1)
EMPTY_RANGE = b"b", b"a"  # of the watch with which a client asks for the cluster's id
_CALLS = (PROBE_PATH, PROBE), (PROBE_PATH, LOCAL_PROBE), (MEMBERS_PATH, MEMBERS_PROBE)
_FIELD_NAME = "trioetcd-probe"  # the header field that tells it from a caller's read
PROBE_FIELDS = (*HAS_LEADER, (_FIELD_NAME.encode(), b"true"))


def is_probe(path: str, request: bytes, metadata: Container[str]) -> bool:
    """Whether a call that a server has received is a probe, and nothing more."""
    return _FIELD_NAME in metadata and (path, request) in _CALLS


def is_health_check(path: str, request: bytes, metadata: Container[str]) -> bool:
    """Whether a call is a probe or etcdctl's read of the key `health`, whose refusal does no harm.

    A probe that has passed a gRPC proxy looks like that read, too.
    """
    if path == PROBE_PATH and request.startswith(_HEALTH):
        return not request.startswith(b"\x12", len(_HEALTH))  # range_end (field 2)
    return is_probe(path, request, metadata)
