"""Conversions of keys, prefixes and leases."""

from collections.abc import Iterable, Iterator
from typing import Any

from trioetcd.compat.etcd3.events import Event, WatchResponse


def to_bytes(maybe_bytestring: bytes | str) -> bytes:
    """Encode text as UTF-8.  As in python-etcd3, other types than bytes raise AttributeError."""
    return maybe_bytestring if isinstance(maybe_bytestring, bytes) else maybe_bytestring.encode()


def increment_last_byte(byte_string: bytes) -> bytes:
    """The end of a prefix's range.  Raises ValueError if the last byte is 0xff."""
    return bytes([*byte_string[:-1], byte_string[-1] + 1])


def prefix_range_end(prefix: bytes) -> bytes:
    """Like `increment_last_byte`, but trailing 0xff bytes are passed over, and kept."""
    head = prefix.rstrip(b"\xff")
    return increment_last_byte(head) + prefix[len(head) :] if head else bytes(prefix)


def lease_to_id(lease: Any) -> int:
    """The id of a lease or a number; 0 for None.  Raises TypeError or ValueError for the rest."""
    return 0 if lease is None else int(getattr(lease, "id", lease))


def response_to_event_iterator(response_iterator: Iterable[WatchResponse]) -> Iterator[Event]:
    """The events of all responses, in order."""
    return (event for response in response_iterator for event in response.events)
