"""Keeps a queue working when the server refuses writes, and explains the refusals that remain.

A claim adds two keys, so a full quota would refuse the very write that leads to free space.
Producers therefore keep a reserve of that size, which a worker can trade for one claim.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from trioetcd.client.errors import NotApplied, shown
from trioetcd.client.recipes.queue.protocol.keys import QueueKeys
from trioetcd.client.txn import Operation, delete_prefix, key, put, txn
from trioetcd.wire.errors import (
    DuplicateKey,
    EtcdError,
    NoAnswer,
    NoSpace,
    PermissionDenied,
    QuotaExceeded,
    RequestTooLarge,
    Status,
    TooManyOperations,
)

RESERVE_BYTES = 200  # in each of two keys; enough for the claim of the longest key that `put` makes


def asks_too_much(error: EtcdError) -> bool:
    """Whether the server might accept a transaction that does less than the refused one."""
    kinds = QuotaExceeded, NoSpace, PermissionDenied, TooManyOperations, DuplicateKey
    return isinstance(error, kinds) or is_too_large(error)


def is_too_large(error: EtcdError) -> bool:
    """Whether a request has exceeded etcd's size limit, or the slightly higher limit of gRPC."""
    is_grpc = error.status is Status.RESOURCE_EXHAUSTED and "larger than max" in str(error)
    return is_grpc or isinstance(error, RequestTooLarge)


def keep_reserve(keys: QueueKeys) -> Operation:
    """The operation that writes the reserve if it is missing."""
    names = keys.reserve + b"1", keys.reserve + b"2"
    return txn([key(names[0]).is_absent], [put(name, b"." * RESERVE_BYTES) for name in names])


def release_reserve(keys: QueueKeys) -> Operation:
    return delete_prefix(keys.reserve)


@contextmanager
def explained(keys: QueueKeys, namespace: bytes) -> Iterator[None]:
    """Append the way out to the message of a refusal."""
    try:
        yield
    except EtcdError as error:
        error.text = explanation(error, keys, namespace)  # type: ignore[misc]
        raise


@contextmanager
def before_write() -> Iterator[None]:
    """For the reads that precede a write, whose caller expects the errors of a write."""
    try:
        yield
    except NoAnswer as error:
        raise NotApplied(error.status, str(error)) from error


def explanation(error: EtcdError, keys: QueueKeys, namespace: bytes) -> str:
    """The server's text, followed by the way out if there is one."""
    advice = _advice(error, keys, namespace)
    return error.text if advice in error.text else f"{error.text}.  {advice}"


def _advice(error: EtcdError, keys: QueueKeys, namespace: bytes) -> str:
    if isinstance(error, PermissionDenied):
        prefixes = keys.items, keys.claims, keys.private
        listed = ", ".join(repr(shown(namespace + prefix)) for prefix in prefixes)
        return f"The queue needs to read and write the prefixes {listed}."
    if isinstance(error, NoSpace):
        return (
            "The database is full, and finished items use space until they are compacted.  Run "
            "`trioetcd ctl reclaim`, which compacts, defragments and disarms the alarm.  If "
            "waiting items fill the database, first raise --quota-backend-bytes, or remove some "
            "with the queue's `get`."
        )
    if isinstance(error, QuotaExceeded):
        return (
            "Workers free space as they finish items.  If they are refused too, raise the quota "
            "with `trioetcd ctl quota set`, or remove a few items with the queue's `get`."
        )
    if is_too_large(error):
        return (
            "An item must be about 3 KB below the server's --max-request-bytes, so that it can "
            "become a dead letter.  Store large data elsewhere, and put its name into the queue."
        )
    return ""
