"""Encoder for WatchResponse messages, which encodes an event once for all its watchers.

A response consists of its header, a few small fields and the events, and protobuf fields can be
concatenated.  So the encoded events are shared, and only the few bytes in front, with the watch id,
differ between watchers.  Responses include gRPC's five-byte prefix, so watchers with equal ids on
different connections share the whole message.
Source: etcd api/etcdserverpb/rpc.proto (WatchResponse), api/mvccpb/kv.proto (Event); gRPC over
HTTP/2, "Length-Prefixed-Message".
"""

from collections.abc import Callable, Sequence

from trioetcd.wire.errors import EtcdError, PermissionDenied, Status
from trioetcd.wire.pb.varint import encode, encode_length, encode_signed

type Header = Callable[[int], bytes]  # revision -> field 1 of a response, `header`

NO_ID = -1  # watch id of responses that belong to no watch, or to all watches of a stream

CREATED = b"\x18\x01"  # field 3, created = true
CANCELED = b"\x20\x01"  # field 4, canceled = true
_FRAGMENT = b"\x38\x01"  # field 7, fragment = true
_DELETE = b"\x08\x01"  # Event: field 1, type = DELETE


def encode_event(
    main: int, keyvalue: bytes, is_deletion: bool, previous: bytes | None = None
) -> bytes:
    """Return field 11, `events`, of a response: a stored row as watchers receive it.

    The row of a deletion has the key alone; the event has the revision as well.
    """
    kind = b""
    if is_deletion:
        kind = _DELETE
        keyvalue = b"%b\x18%b" % (keyvalue, encode(main))  # KeyValue: field 3, mod_revision
    own = kind + b"\x12" + encode_length(len(keyvalue))  # kv = 2
    if previous is None:
        return b"".join((b"\x5a", encode_length(len(own) + len(keyvalue)), own, keyvalue))
    other = b"\x1a" + encode_length(len(previous))  # prev_kv = 3
    size = len(own) + len(keyvalue) + len(other) + len(previous)
    return b"".join((b"\x5a", encode_length(size), own, keyvalue, other, previous))


def id_field(watch_id: int) -> bytes:
    """Return field 2, `watch_id`; zero is left out."""
    return b"\x10" + encode_signed(watch_id) if watch_id else b""


def compacted_fields(compact_revision: int) -> bytes:
    """Return the fields that cancel a watch whose history has been compacted.

    After a compaction to 0, which can only affect a watch that starts below 0, there are no fields:
    etcd sends an empty response in this case.
    """
    if not compact_revision:
        return b""
    return CANCELED + b"\x28" + encode_signed(compact_revision)  # field 5, compact_revision


def refused_fields(reason: str) -> bytes:
    """Return the fields that refuse the creation of a watch."""
    return CREATED + canceled_fields(reason)


def canceled_fields(reason: str) -> bytes:
    """Return the fields that cancel a watch for this reason."""
    return CANCELED + _reason_field(reason)


def _reason_field(reason: str) -> bytes:
    text = reason.encode()
    return b"\x32" + encode(len(text)) + text  # field 6, cancel_reason


def ending_fields(reason: str, unsent_revision: int, *, reads_reason: bool) -> bytes:
    """Return the fields that cancel an open watch for a reason that etcd does not have.

    etcd cancels an open watch only after a compaction.  So Go's client drops a cancellation without
    a compact revision, and Go's proxy ignores it.  Unless a client is known to read the reason, it
    therefore also gets the first revision that it was not sent, and can resume there without a gap.
    """
    if reads_reason:
        return canceled_fields(reason)
    return compacted_fields(max(unsent_revision, 1)) + _reason_field(reason)


def go_error_text(error: EtcdError) -> str:
    """An error as Go's gRPC formats it, which etcd puts into cancel reasons."""
    if error.status is Status.CANCELLED:
        return f"rpc error: code = Canceled desc = {error}"
    name = "".join(word.capitalize() for word in error.status.name.split("_"))
    return f"rpc error: code = {name} desc = {error}"


DENIED = go_error_text(PermissionDenied())  # why a watch ends that has lost its permission


def frame(head: bytes, fields: bytes, events: bytes = b"") -> bytes:
    """Return a response with gRPC's prefix."""
    size = len(head) + len(fields) + len(events)
    return b"\0%b%b%b%b" % (size.to_bytes(4, "big"), head, fields, events)


def cut(events: list[bytes], other_bytes: int, limit: float) -> list[list[bytes]]:
    """Divide `events` among fragments, whose header and id take `other_bytes`.

    A response of `limit` bytes or more is split between events. A single event that is larger has a
    response of its own.
    """
    if other_bytes + sum(map(len, events)) < limit or len(events) < 2:
        return [events]
    empty = other_bytes + len(_FRAGMENT)
    parts: list[list[bytes]] = [[]]
    size = empty
    for one in events:
        if parts[-1] and size + len(one) >= limit:
            parts.append([])
            size = empty
        parts[-1].append(one)
        size += len(one)
    return parts


def frames(
    head: bytes, fields: bytes, bodies: Sequence[Sequence[bytes]]
) -> list[tuple[bytes, Sequence[bytes]]]:
    """Return each fragment's start and the pieces of its events; all but the last are marked."""
    starts = [*[head + fields + _FRAGMENT] * (len(bodies) - 1), head + fields]
    return [
        (b"\0%b%b" % ((len(start) + sum(map(len, body))).to_bytes(4, "big"), start), body)
        for start, body in zip(starts, bodies, strict=True)
    ]
