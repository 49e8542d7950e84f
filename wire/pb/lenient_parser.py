"""Parses messages that etcd's decoder accepts and protobuf's parser rejects.

etcd's decoder, made by gogo/protobuf 1.3, checks neither that text is UTF-8 nor how deep messages
are nested.  Requests that etcd members have applied must have the same effect here, so nothing that
can be decoded is rejected.  Requests of clients are validated earlier, by the API layer.
"""

from collections.abc import Iterator

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import DecodeError, Message

from trioetcd.wire.pb.varint import decode

_VARINT, _FIXED64, _LENGTH, _FIXED32 = 0, 1, 2, 5  # wire types
_SIZES = {_FIXED64: 8, _FIXED32: 4}


def parse[M: Message](kind: type[M], data: bytes) -> M:
    """Parse a message as `kind.FromString` does; invalid UTF-8 becomes text as in `text_of`.

    Raises DecodeError.
    """
    try:
        return kind.FromString(data)
    except DecodeError as refusal:  # more detailed than that of `_fill`
        message = kind()
        try:
            _fill(message, data)
        except DecodeError, RecursionError:
            raise refusal from None
        return message


def text_of(data: bytes) -> str:
    r"""Text for any bytes, the same on every member: b"a\xff" becomes "a\\xff"."""
    return data.decode("utf-8", "backslashreplace")


def _fill(message: Message, data: bytes) -> None:
    """Parse `data` into `message` field by field, which avoids protobuf's limit of depth."""
    fields = message.DESCRIPTOR.fields_by_number
    for number, kind, start, content, end in _fields(data):
        field = fields.get(number)
        if kind != _LENGTH or field is None or field.type not in _PARTS:
            message.MergeFromString(data[start:end])
            continue
        value = getattr(message, field.name)
        is_repeated = hasattr(value, "append")
        if field.type == FieldDescriptor.TYPE_MESSAGE:
            if is_repeated:
                value = value.add()
            value.SetInParent()
            _fill(value, data[content:end])
        elif is_repeated:
            value.append(text_of(data[content:end]))
        else:
            setattr(message, field.name, text_of(data[content:end]))


_PARTS = frozenset((FieldDescriptor.TYPE_MESSAGE, FieldDescriptor.TYPE_STRING))


def _fields(data: bytes) -> Iterator[tuple[int, int, int, int, int]]:
    """Yield number, wire type and the offsets of each field: its start, its content and its end."""
    at = 0
    try:
        while at < len(data):
            start = at
            key, at = decode(data, at)
            kind, content = key & 7, at
            if kind == _VARINT:
                _, at = decode(data, at)
            elif kind == _LENGTH:
                size, content = decode(data, at)
                at = content + size
            elif kind in _SIZES:
                at += _SIZES[kind]
            else:
                raise DecodeError(f"wire type {kind}")
            if at > len(data):
                raise DecodeError("a field is cut short")
            yield key >> 3, kind, start, content, at
    except ValueError as error:
        raise DecodeError(str(error)) from error
