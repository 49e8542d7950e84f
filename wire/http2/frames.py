"""HTTP/2 frames: constants, and frames as bytes.  Source: RFC 9113 §4.1, §6, §7."""

import struct
from enum import IntEnum, IntFlag

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
HEADER_BYTES = 9  # length 3, type 1, flags 1, stream 4
MAX_FRAME_BYTES = 16384  # SETTINGS_MAX_FRAME_SIZE that we announce: the smallest allowed
STREAM_MASK = 0x7FFF_FFFF
DEFAULT_WINDOW = 65535  # RFC 9113 §6.9.2
MAX_WINDOW = (1 << 31) - 1
# A window update of this size shows that a transfer is in progress.  Go's servers also send smaller
# ones, for ordinary calls.
TRANSFER_BYTES = 4096

# Length and type share the first four bytes, so a header is three numbers.
HEADER = struct.Struct(">IBI")


class Type(IntEnum):
    DATA = 0
    HEADERS = 1
    PRIORITY = 2
    RST_STREAM = 3
    SETTINGS = 4
    PUSH_PROMISE = 5
    PING = 6
    GOAWAY = 7
    WINDOW_UPDATE = 8
    CONTINUATION = 9


class Flag(IntFlag):
    END_STREAM = 0x1
    ACK = 0x1
    END_HEADERS = 0x4
    PADDED = 0x8
    PRIORITY = 0x20


class Code(IntEnum):
    """Error codes."""

    NO_ERROR = 0
    PROTOCOL_ERROR = 1
    INTERNAL_ERROR = 2
    FLOW_CONTROL_ERROR = 3
    SETTINGS_TIMEOUT = 4
    STREAM_CLOSED = 5
    FRAME_SIZE_ERROR = 6
    REFUSED_STREAM = 7
    CANCEL = 8
    COMPRESSION_ERROR = 9
    CONNECT_ERROR = 10
    ENHANCE_YOUR_CALM = 11
    INADEQUATE_SECURITY = 12
    HTTP_1_1_REQUIRED = 13


class ConnectionFault(Exception):
    """The peer has violated the protocol; the connection closes with GOAWAY and `code`."""

    def __init__(self, code: Code, why: str) -> None:
        super().__init__(why)
        self.code = code
        self.why = why


def frame(kind: Type, flags: int, stream: int, payload: bytes) -> bytes:
    return HEADER.pack(len(payload) << 8 | kind, flags, stream) + payload


def rst_stream(stream: int, code: Code) -> bytes:
    return frame(Type.RST_STREAM, 0, stream, code.to_bytes(4, "big"))


def frame_at(buffer: bytes, at: int) -> tuple[int, int, int, int] | None:
    """Return type, flags, stream and end of the frame at `at`; None while it is incomplete.

    Raises:
        ConnectionFault: the frame is too long; h2 would wait for all of it.
    """
    if len(buffer) - at < HEADER_BYTES:
        return None
    first, flags, stream = HEADER.unpack_from(buffer, at)
    if first >> 8 > MAX_FRAME_BYTES:
        raise ConnectionFault(Code.FRAME_SIZE_ERROR, f"frame of {first >> 8} bytes")
    end = at + HEADER_BYTES + (first >> 8)
    return (first & 0xFF, flags, stream & STREAM_MASK, end) if end <= len(buffer) else None
