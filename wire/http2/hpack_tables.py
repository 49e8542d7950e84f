"""HPACK's static and dynamic tables of header fields, its integers, and its Huffman code.

hpack's public encoder and decoder log every field, including tokens.  So we use the parts below
them, which log nothing, but which hpack does not document.
Source: RFC 7541 §2.3, §4, §5, appendices A and B.
"""

from functools import lru_cache

from hpack.huffman_table import decode_huffman
from hpack.table import HeaderTable

type Field = tuple[bytes, bytes]

FIELD_BYTES = 32  # that a field counts in addition to name and value, RFC 7541 §4.1
SHORT_BYTES = 64  # of a Huffman string whose result is cached
STATIC: tuple[Field, ...] = HeaderTable.STATIC_TABLE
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


# Both decode a string in the Huffman code, and raise HPACKError.
expand = decode_huffman
expand_short = lru_cache(maxsize=4096)(expand)
