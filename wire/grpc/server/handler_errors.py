"""Translates exceptions of handlers into errors for the client.

A handler with a nursery raises exception groups, so all exceptions in a group are looked at.
"""

from __future__ import annotations

from collections.abc import Iterator

from google.protobuf.message import DecodeError

from trioetcd.wire.errors import EtcdError, Refused, Status
from trioetcd.wire.grpc.server.service import bad_request
from trioetcd.wire.support.invariant import InvariantBroken

INTERNAL = Refused(Status.INTERNAL, "internal error")


def is_fatal(error: BaseException) -> bool:
    """Whether a broken invariant is among the causes, so that the member must end."""
    return any(isinstance(leaf, InvariantBroken) for leaf in _leaves(error))


def refusal_of(error: BaseException) -> EtcdError | None:
    """Return the error for the client, or None if the exception is a bug in the handler."""
    leaves = list(_leaves(error))
    if all(isinstance(leaf, EtcdError | DecodeError) for leaf in leaves):
        first = leaves[0]
        return first if isinstance(first, EtcdError) else bad_request(first)  # type: ignore[arg-type]
    return None


def _leaves(error: BaseException) -> Iterator[BaseException]:
    if isinstance(error, BaseExceptionGroup):
        for inner in error.exceptions:
            yield from _leaves(inner)
    else:
        yield error
