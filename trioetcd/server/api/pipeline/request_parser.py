"""Parses requests, with etcd's messages for malformed ones.

Protobuf's parser keeps unknown fields in the message that has them.  `parse` looks for them in
nested messages, too; `parse_flat` is faster, for requests that have none.
"""

from typing import cast

from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import DecodeError, Message
from google.protobuf.unknown_fields import UnknownFieldSet

from trioetcd.wire.errors import Refused, Status, TooManyOperations
from trioetcd.wire.grpc.server.service import UnaryCall, bad_request
from trioetcd.wire.pb.pool import IS_PURE_PYTHON
from trioetcd.wire.pb.varint import encode

# Protobuf's pure-Python parser is more lenient: it accepts six-byte lengths.
IS_LENIENT = IS_PURE_PYTHON
INVALID = "proto: cannot parse invalid wire-format data"  # for more fields than are decoded


def parse[M: Message](kind: type[M], call: UnaryCall) -> M:
    """The request of a unary call, without unknown fields.

    Also prepares `call.payload` for the log: a payload that only etcd's decoder accepts is encoded
    again.  Raises Refused, with gRPC's message, if it is malformed.
    """
    try:
        message, call.payload = _parse(kind, call.payload)
    except Malformed as error:
        raise bad_request(error) from None
    return message


def parse_flat[M: Message](kind: type[M], call: UnaryCall) -> M:
    """`parse` for a type of message without nested messages."""
    payload = call.payload
    try:
        message = kind.FromString(payload)
        if not UnknownFieldSet(message) and (
            not IS_LENIENT or message.SerializeToString() == payload
        ):
            return message
    except DecodeError:
        pass
    return parse(kind, call)


def parse_streamed[M: Message](kind: type[M], payload: bytes) -> M:
    """`parse` for a message of a stream, where gRPC has another error message."""
    try:
        return _parse(kind, payload)[0]
    except Malformed as error:
        text = f"grpc: failed to unmarshal the received message: {error}"
        raise Refused(Status.INTERNAL, text) from None


def _parse[M: Message](kind: type[M], payload: bytes) -> tuple[M, bytes]:
    """The message, and its bytes in a form that every parser accepts."""
    try:
        message = kind.FromString(payload)
    except DecodeError:
        message = None
    if message is not None:
        message.DiscardUnknownFields()
        if _is_portable(message, payload):
            return message, payload
    try:
        payload = reencode(cast(Descriptor, kind.DESCRIPTOR), payload)
    except TooDeep:  # only transactions can be nested
        raise TooManyOperations from None
    except TooManyFields:
        if message is None:
            raise Malformed(INVALID) from None
        return message, message.SerializeToString() if IS_LENIENT else payload
    return kind.FromString(payload), payload


def _is_portable(message: Message, payload: bytes) -> bool:
    """Whether every parser reads the payload as `message`, which has no unknown fields."""
    if IS_LENIENT:
        return message.SerializeToString() == payload
    size = message.ByteSize()
    # A message that is shorter than the payload had unknown fields, or zero values, which some
    # clients write.  In the latter case it has that size with unknown fields, too.
    return size == len(payload) or size == message.FromString(payload).ByteSize()


# Decoding as etcd's gogo/protobuf does
#
# Protobuf's parser treats a field of the wrong wire type as unknown, and gogo rejects the message.
# Gogo accepts overlong varints, and some fields and groups that protobuf forbids.  So a request is
# decoded again here if protobuf's parser rejected it or found unknown fields, which may also come
# from a newer client.  This is slow, and well-formed requests never need it.  Log entries and rows
# cannot be rejected, and are read by `lenient_parser.py`.
# Source: the decoders that gogo/protobuf 1.3 generates (etcd api/etcdserverpb/rpc.pb.go); protobuf
# "Encoding", "Message Structure".

VARINT, FIXED64, LENGTH, GROUP, GROUP_END, FIXED32 = range(6)  # wire types
UNEXPECTED_END = "unexpected EOF"
OVERFLOW = "proto: integer overflow"
NEGATIVE_LENGTH = "proto: negative length found during unmarshaling"
STRAY_GROUP_END = "proto: unexpected end of group"
NO_TEXT = "string field contains invalid UTF-8"  # etcd up to 3.6 does not check
MAX_FIELDS = 4096  # of one request that are decoded here: a few ms
MAX_DEPTH = 100  # of nested messages; the limit of protobuf's parser
_SIZES = {FIXED64: 8, FIXED32: 4}
_VARINT_BYTES = 10  # at most, for 64 bits


class Malformed(Exception):
    """The request is malformed; the message is etcd's."""


class TooDeep(Exception):
    """Messages are nested more than MAX_DEPTH deep."""


class TooManyFields(Exception):
    """The request has more than MAX_FIELDS fields, and no error in those."""


def reencode(kind: Descriptor, data: bytes) -> bytes:
    """Decode a message as etcd does and encode it again, without unknown fields.

    Raises Malformed, TooDeep, TooManyFields.
    """
    return _Decoder(data).message(kind, 0, len(data), 0)


class _Decoder:
    """Reads fields and encodes them again.  `at` and `end` are offsets."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._fields_left = MAX_FIELDS

    def message(self, kind: Descriptor, at: int, end: int, depth: int) -> bytes:
        if depth > MAX_DEPTH:
            raise TooDeep
        fields: list[bytes] = []
        while at < end:
            start = at
            tag, at = self.tag(at, end)
            wire_type, number = tag & 7, _signed(tag >> 3, 32)
            if wire_type == GROUP_END:
                raise Malformed(f"proto: {kind.name}: wiretype end group for non-group")
            if number <= 0:
                raise Malformed(f"proto: {kind.name}: illegal tag {number} (wire type {tag})")
            field = kind.fields_by_number.get(number)
            if field is None:
                at = self.unknown(start, end)
                continue
            content, at = self.field(field, wire_type, at, end, depth)
            fields.append(encode(number << 3 | wire_type) + content)
        return b"".join(fields)

    def field(
        self, field: FieldDescriptor, wire_type: int, at: int, end: int, depth: int
    ) -> tuple[bytes, int]:
        """Decode the content after the tag of a known field; return it with its end."""
        is_packed = wire_type == LENGTH and _is_packable(field)
        if wire_type != _wire_type(field) and not is_packed:
            raise Malformed(f"proto: wrong wireType = {wire_type} for field {_go_name(field.name)}")
        if wire_type == VARINT:
            value, at = self.varint(at, end)
            return encode(value), at
        at, stop = self.length(at, end)
        if stop > end:
            raise Malformed(UNEXPECTED_END)
        if is_packed:
            content = self.packed(at, stop)
        elif field.message_type is not None:
            content = self.message(field.message_type, at, stop, depth + 1)
        else:
            content = self._data[at:stop]
            if field.type == FieldDescriptor.TYPE_STRING and not _is_text(content):
                raise Malformed(NO_TEXT)
        return encode(len(content)) + content, stop

    def packed(self, at: int, end: int) -> bytes:
        numbers = []
        while at < end:
            number, at = self.tag(at, end)  # each counts as a field
            numbers.append(encode(number))
        return b"".join(numbers)

    def unknown(self, at: int, end: int) -> int:
        """The end of an unknown field, or of a group with everything inside."""
        depth = 0
        while at < end:
            tag, at = self.tag(at, end)
            wire_type = tag & 7
            if wire_type == VARINT:
                at = self.varint(at, end)[1]
            elif wire_type in _SIZES:
                at += _SIZES[wire_type]
            elif wire_type == LENGTH:
                at = self.length(at, end)[1]
            elif wire_type == GROUP:
                depth += 1
            elif wire_type == GROUP_END and depth:
                depth -= 1
            elif wire_type == GROUP_END:
                raise Malformed(STRAY_GROUP_END)
            else:
                raise Malformed(f"proto: illegal wireType {wire_type}")
            if not depth and at <= end:
                return at
        raise Malformed(UNEXPECTED_END)

    def tag(self, at: int, end: int) -> tuple[int, int]:
        self._fields_left -= 1
        if self._fields_left < 0:
            raise TooManyFields
        return self.varint(at, end)

    def length(self, at: int, end: int) -> tuple[int, int]:
        """Start and end of a length-delimited content; the end may lie past `end`."""
        length, at = self.varint(at, end)
        if _signed(length, 64) < 0 or at + length >= 1 << 63:
            raise Malformed(NEGATIVE_LENGTH)
        return at, at + length

    def varint(self, at: int, end: int) -> tuple[int, int]:
        """An unsigned 64-bit varint, and its end."""
        value = 0
        for place in range(_VARINT_BYTES):
            if at >= end:
                raise Malformed(UNEXPECTED_END)
            byte = self._data[at]
            at += 1
            value |= (byte & 0x7F) << 7 * place
            if byte < 0x80:
                return value & 0xFFFF_FFFF_FFFF_FFFF, at
        raise Malformed(OVERFLOW)


def _wire_type(field: FieldDescriptor) -> int:
    if field.cpp_type in (FieldDescriptor.CPPTYPE_MESSAGE, FieldDescriptor.CPPTYPE_STRING):
        return LENGTH
    return VARINT  # etcd's requests have no other scalars


def _is_packable(field: FieldDescriptor) -> bool:
    return isinstance(field.default_value, list) and _wire_type(field) == VARINT


def _is_text(content: bytes) -> bool:
    try:
        content.decode()
    except UnicodeDecodeError:
        return False
    return True


def _go_name(name: str) -> str:
    return "".join(word[:1].upper() + word[1:] for word in name.split("_"))


def _signed(value: int, bits: int) -> int:
    """The low bits of a number as Go's int32 or int64."""
    value &= (1 << bits) - 1
    return value - (1 << bits) if value >> (bits - 1) else value
