"""Decodes responses, which may be malformed if the server is not an etcd."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol, TypeVar

from google.protobuf.message import DecodeError

from trioetcd.wire.errors import EtcdError, Status, Unanswered

if TYPE_CHECKING:
    from google.protobuf.message import Message

A = TypeVar("A", bound="Message", covariant=True)


class Kind(Protocol[A]):
    """A message's class."""

    def FromString(self, data: bytes, /) -> A: ...


def decoded(kind: Kind[A], data: bytes) -> A:
    """Parse a response.  Raises EtcdError if it is malformed."""
    try:
        return kind.FromString(data)
    except DecodeError as error:
        raise undecodable(error) from error


def undecodable(error: DecodeError) -> EtcdError:
    text = f"grpc: failed to unmarshal the received message: {error}"
    return Unanswered(Status.INTERNAL, text)
