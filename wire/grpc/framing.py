"""gRPC's message framing: each message follows a prefix of a compressed flag and a length.

Source: grpc/doc/PROTOCOL-HTTP2.md ("Length-Prefixed-Message").
"""

import struct
import zlib
from collections.abc import Sequence

from trioetcd.wire.errors import Refused, Status

PREFIX = struct.Struct(">BI")  # compressed?, length
PREFIX_BYTES = PREFIX.size


def too_large(size: int, limit: int) -> Refused:
    return Refused(
        Status.RESOURCE_EXHAUSTED, f"grpc: received message larger than max ({size} vs. {limit})"
    )


def frame(message: bytes) -> bytes:
    """Put the prefix in front of a message, which is never compressed."""
    return PREFIX.pack(0, len(message)) + message


class MessageReader:
    """Cuts a stream's bytes into messages."""

    def __init__(self, limit: int, encoding: bytes = b"identity") -> None:
        """`limit` is the largest message allowed, in bytes, compressed or not."""
        self.before_error: Sequence[bytes] = ()  # the messages that a failed `feed` had completed
        self._limit = limit
        self._encoding = encoding
        self._buffer = bytearray()

    @property
    def buffered(self) -> int:
        """Bytes received of an incomplete message, with its prefix."""
        return len(self._buffer)

    def feed(self, data: bytes) -> list[bytes]:
        """Add bytes, and return the messages that they complete.

        Raises:
            Refused: a message is too large (as soon as its prefix says so) or badly compressed.
        """
        buffer, size = self._buffer, len(data) - PREFIX_BYTES
        if not buffer and 0 <= size <= self._limit and PREFIX.unpack_from(data) == (0, size):
            return [data[PREFIX_BYTES:]]  # the usual case: one whole message
        buffer += data
        messages: list[bytes] = []
        at, end = 0, len(buffer)
        try:
            while (start := at + PREFIX_BYTES) <= end:
                flag, size = PREFIX.unpack_from(buffer, at)
                if size > self._limit:
                    raise too_large(size, self._limit)
                if start + size > end:
                    break
                if not at:  # one copy for all messages, and none while the first is incomplete
                    data = bytes(buffer)
                at = start + size
                message = data[start:at]
                if flag:
                    message = decompress(flag, message, self._encoding, self._limit)
                messages.append(message)
        except Refused:
            self.before_error = messages
            raise
        del buffer[:at]
        return messages


def decompress(flag: int, message: bytes, encoding: bytes, limit: int) -> bytes:
    """Undo `encoding` of a message; the result has `limit` bytes at most.

    `flag` is the prefix's first byte: 0 means that the message is not compressed.

    Raises:
        Refused: the message is badly compressed or too large, with grpc-go's message.
    """
    if flag == 0:
        return message
    if flag != 1:
        raise Refused(Status.INTERNAL, f"grpc: received unexpected payload format {flag}")
    if encoding in (b"identity", b""):
        raise Refused(
            Status.INTERNAL,
            "grpc: compressed flag set with identity or empty encoding",
        )
    inflater = zlib.decompressobj(wbits=31)
    try:
        expanded = inflater.decompress(message, limit + 1)
    except zlib.error as error:
        raise Refused(
            Status.INTERNAL, f"grpc: failed to decompress the received message: {error}"
        ) from error
    if len(expanded) > limit:
        raise Refused(
            Status.RESOURCE_EXHAUSTED,
            "grpc: received message after decompression larger than max "
            f"({len(expanded)} vs. {limit})",
        )
    if not inflater.eof:
        raise Refused(
            Status.INTERNAL, "grpc: failed to decompress the received message: unexpected EOF"
        )
    return expanded
