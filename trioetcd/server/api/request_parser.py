"""Parses requests, with etcd's messages for malformed ones.

Protobuf's parser keeps unknown fields in the message that has them.  `parse` looks for them in
nested messages, too; `parse_flat` is faster, for requests that have none.
"""

from __future__ import annotations

from typing import TypeVar, cast

from google.protobuf.descriptor import Descriptor
from google.protobuf.internal import api_implementation
from google.protobuf.message import DecodeError, Message
from google.protobuf.unknown_fields import UnknownFieldSet

from trioetcd.server.api.gogo_decoding import Malformed, TooDeep, TooManyFields, decode_anew
from trioetcd.wire.errors import Refused, Status, TooManyOperations
from trioetcd.wire.grpc.server.service import UnaryCall, bad_request

# Protobuf's parser in Python, which PyPy uses, accepts more than others, as lengths of six bytes.
ACCEPTS_MORE = api_implementation.Type() == "python"
INVALID = "proto: cannot parse invalid wire-format data"  # for more fields than are decoded

M = TypeVar("M", bound=Message)


def parse(kind: type[M], call: UnaryCall) -> M:
    """The request of a unary call, without unknown fields.

    Also makes `call.payload` fit for the log: a payload that only etcd's decoder accepts is written
    anew.  Raises Refused, with gRPC's message, if it is malformed.
    """
    try:
        message, call.payload = _parse(kind, call.payload)
    except Malformed as error:
        raise bad_request(error) from None
    return message


def parse_flat(kind: type[M], call: UnaryCall) -> M:
    """`parse` for a type of message without nested messages."""
    payload = call.payload
    try:
        message = kind.FromString(payload)
        if not UnknownFieldSet(message) and (
            not ACCEPTS_MORE or message.SerializeToString() == payload
        ):
            return message
    except DecodeError:
        pass
    return parse(kind, call)


def parse_streamed(kind: type[M], payload: bytes) -> M:
    """`parse` for a message of a stream, where gRPC has another error message."""
    try:
        return _parse(kind, payload)[0]
    except Malformed as error:
        text = f"grpc: failed to unmarshal the received message {error}"
        raise Refused(Status.INTERNAL, text) from None


def _parse(kind: type[M], payload: bytes) -> tuple[M, bytes]:
    """The message, and its bytes in a form that every parser accepts."""
    try:
        message = kind.FromString(payload)
    except DecodeError:
        message = None
    if message is not None:
        message.DiscardUnknownFields()
        if _is_fit(message, payload):
            return message, payload
    try:
        payload = decode_anew(cast(Descriptor, kind.DESCRIPTOR), payload)
    except TooDeep:  # only transactions can be nested
        raise TooManyOperations from None
    except TooManyFields:
        if message is None:
            raise Malformed(INVALID) from None
        return message, message.SerializeToString() if ACCEPTS_MORE else payload
    return kind.FromString(payload), payload


def _is_fit(message: Message, payload: bytes) -> bool:
    """Whether every parser reads the payload as `message`, which has no unknown fields."""
    if ACCEPTS_MORE:
        return message.SerializeToString() == payload
    size = message.ByteSize()
    # A message that is shorter than the payload had unknown fields, or zero values, which some
    # clients write.  In the latter case it has that size with unknown fields, too.
    return size == len(payload) or size == message.FromString(payload).ByteSize()
