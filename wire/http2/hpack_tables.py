"""HPACK's static and dynamic tables of header fields, and its integers.

Source: RFC 7541 §2.3, §4, §5.1, appendix A.
"""

from __future__ import annotations

Field = tuple[bytes, bytes]

FIELD_BYTES = 32  # that a field counts in addition to name and value, RFC 7541 §4.1
STATIC: tuple[Field, ...] = (
    (b":authority", b""),
    (b":method", b"GET"),
    (b":method", b"POST"),
    (b":path", b"/"),
    (b":path", b"/index.html"),
    (b":scheme", b"http"),
    (b":scheme", b"https"),
    (b":status", b"200"),
    (b":status", b"204"),
    (b":status", b"206"),
    (b":status", b"304"),
    (b":status", b"400"),
    (b":status", b"404"),
    (b":status", b"500"),
    (b"accept-charset", b""),
    (b"accept-encoding", b"gzip, deflate"),
    (b"accept-language", b""),
    (b"accept-ranges", b""),
    (b"accept", b""),
    (b"access-control-allow-origin", b""),
    (b"age", b""),
    (b"allow", b""),
    (b"authorization", b""),
    (b"cache-control", b""),
    (b"content-disposition", b""),
    (b"content-encoding", b""),
    (b"content-language", b""),
    (b"content-length", b""),
    (b"content-location", b""),
    (b"content-range", b""),
    (b"content-type", b""),
    (b"cookie", b""),
    (b"date", b""),
    (b"etag", b""),
    (b"expect", b""),
    (b"expires", b""),
    (b"from", b""),
    (b"host", b""),
    (b"if-match", b""),
    (b"if-modified-since", b""),
    (b"if-none-match", b""),
    (b"if-range", b""),
    (b"if-unmodified-since", b""),
    (b"last-modified", b""),
    (b"link", b""),
    (b"location", b""),
    (b"max-forwards", b""),
    (b"proxy-authenticate", b""),
    (b"proxy-authorization", b""),
    (b"range", b""),
    (b"referer", b""),
    (b"refresh", b""),
    (b"retry-after", b""),
    (b"server", b""),
    (b"set-cookie", b""),
    (b"strict-transport-security", b""),
    (b"transfer-encoding", b""),
    (b"user-agent", b""),
    (b"vary", b""),
    (b"via", b""),
    (b"www-authenticate", b""),
)
_STATIC_FIELDS = len(STATIC)
_STATIC_SIZES = tuple(len(name) + len(value) + FIELD_BYTES for name, value in STATIC)


class FieldTable:
    """The static fields, followed by those that a peer has indexed, the newest first.

    The field with index n is `fields[n - 1]`, and counts as `sizes[n - 1]` bytes, RFC 7541 §2.3.3.
    """

    def __init__(self, max_bytes: int) -> None:
        """`max_bytes` limits the peer's fields, which are the dynamic table."""
        self.fields = list(STATIC)
        self.sizes = list(_STATIC_SIZES)
        self.max_bytes = max_bytes
        self.changes = 0  # each may change what earlier blocks mean
        self._bytes = 0

    def add(self, field: Field) -> None:
        """A field that is larger than the dynamic table leaves it empty."""
        size = len(field[0]) + len(field[1]) + FIELD_BYTES
        self.fields.insert(_STATIC_FIELDS, field)
        self.sizes.insert(_STATIC_FIELDS, size)
        self._bytes += size
        self.changes += 1
        if self._bytes > self.max_bytes:
            self.resize(self.max_bytes)

    def resize(self, max_bytes: int) -> None:
        """Evict the oldest fields until the dynamic table has at most `max_bytes`."""
        self.max_bytes = max_bytes
        self.changes += 1
        while self._bytes > max_bytes:
            self.fields.pop()
            self._bytes -= self.sizes.pop()


def encode_integer(number: int, maximum: int, flags: int = 0) -> bytes:
    """Encode an integer whose prefix has the bits of `maximum`, below the bits of `flags`."""
    if number < maximum:
        return bytes((flags | number,))
    out = bytearray((flags | maximum,))
    number -= maximum
    while number >= 128:
        out.append(number & 0x7F | 0x80)
        number >>= 7
    out.append(number)
    return bytes(out)


def encode_string(text: bytes) -> bytes:
    """Encode a string without the Huffman code, which would be slow on both sides."""
    return encode_integer(len(text), 0x7F) + text
