"""HPACK decoder: header blocks to fields.

The tables and the Huffman code are the hpack library's.  The loop around them is here, because the
library takes about five times as long for the headers of Go's clients (nine fields, of which the
timeout is new with every call).
Source: RFC 7541 §3, §5, §6.
"""

from __future__ import annotations

from functools import lru_cache
from itertools import chain

from hpack.exceptions import HPACKError
from hpack.huffman_table import (
    HUFFMAN_COMPLETE,
    HUFFMAN_EMIT_SYMBOL,
    HUFFMAN_FAIL,
    HUFFMAN_TABLE,
    decode_huffman,
)
from hpack.table import HeaderTable

Headers = tuple[tuple[bytes, bytes], ...]

TABLE_BYTES = 4096  # SETTINGS_HEADER_TABLE_SIZE, the default
FIELD_BYTES = 32  # that a field counts in addition to name and value, RFC 7541 §4.1
INTEGER_OCTETS = 4  # of a long integer after its prefix; no valid one here has more
# A string that fits the table may take so many bytes in a block: Huffman codes have up to 30 bits.
TABLE_STRING_BYTES = TABLE_BYTES * 30 // 8
MOST_REFERENCES = 2048  # indexed fields that are skipped in a block that is too large
MOST_LITERALS = 16384  # literal fields that are skipped in a block that is too large
LEADING_FIELDS = 32  # indexed ones that are decoded together, before their size is looked at
_TOO_LONG = bytes(TABLE_BYTES)  # stands for any string that does not fit the table
_CACHED_STRING_BYTES = 64
_STATIC = HeaderTable.STATIC_TABLE
_DYNAMIC = len(_STATIC) + 1  # the first index of the dynamic table
_FIRST = 0x80 | _DYNAMIC  # the byte that names that entry
_ONE_BYTE = bytes(range(0x81, 0xFF))  # each is a whole indexed field

_Unread = tuple[bytes | int, int]  # a name, or its offset in the block; the value's offset


class BadBlock(Exception):
    """The block cannot be decoded, so the table's state is lost."""


class TooManyHeaders(Exception):
    """The fields exceed the announced limit; later blocks can still be decoded."""


class BlockTooLong(Exception):
    """The fields exceed the limit by so much that the rest is not decoded: the table is lost."""


class BlockDecoder:
    """Decodes the header blocks of one direction, and keeps its dynamic table."""

    def __init__(self, list_bytes: int) -> None:
        """`list_bytes` limits a block's fields, as SETTINGS_MAX_HEADER_LIST_SIZE counts them."""
        self.changes = 0  # of the table; each may change what earlier blocks mean
        self._list_bytes = list_bytes
        self._table = HeaderTable()
        self._table.maxsize = TABLE_BYTES

    def decode(self, block: bytes) -> Headers:
        """Decode the fields of a whole block.

        Raises:
            TooManyHeaders: the fields exceed the limit.
            BadBlock, BlockTooLong: no later block can be decoded.
        """
        try:
            return self._decode(block)
        except (IndexError, HPACKError) as error:
            raise BadBlock(str(error)) from error

    def _decode(self, block: bytes) -> Headers:
        entries = self._table.dynamic_entries
        # Nearly all fields are indexed in one byte, and come before the others.
        indexed = block[: len(block) - len(block.lstrip(_ONE_BYTE))][:LEADING_FIELDS]
        fields = [_STATIC[i - 0x81] if i < _FIRST else entries[i - _FIRST] for i in indexed]
        at, end = len(fields), len(block)
        left = self._list_bytes - sum(map(len, chain(*fields))) - at * FIELD_BYTES
        if left < 0:
            self._skim(block, at)
            raise TooManyHeaders
        while at < end:
            start, first = at, block[at]
            if 0x80 < first < 0xFF:  # indexed, in one byte
                field = _STATIC[first - 0x81] if first < _FIRST else entries[first - _FIRST]
                at += 1
            elif first == 0xFF and block[at + 1] < 0x80:  # in two: timeouts have filled the table
                field = entries[block[at + 1] + 0xFF - _FIRST]
                at += 2
            elif first & 0x80:  # indexed
                index, at = _integer(block, at, 0x7F)
                field = self._entry(index)
            elif first & 0xE0 == 0x20:  # a size update
                if fields:
                    raise BadBlock("table size update behind a field")
                at = self._resize(block, at)
                continue
            else:  # a literal: to be indexed, not, or never
                index, at = _integer(block, at, 0x3F if first & 0x40 else 0x0F)
                name, at = (self._entry(index)[0], at) if index else _string(block, at, left)
                value, at = _string(block, at, left)
                if value is None or name is None:
                    self._skim(block, start)
                    raise TooManyHeaders
                field = name, value
                if first & 0x40:
                    self._table.add(name, value)
                    self.changes += 1
            fields.append(field)
            left -= len(field[0]) + len(field[1]) + FIELD_BYTES
            if left < 0:
                self._skim(block, at)
                raise TooManyHeaders
        return tuple(fields)

    def _skim(self, block: bytes, at: int) -> None:
        """Apply the rest of a refused block to the table, without returning its fields.

        Only strings that stay in the table are decoded: Huffman decoding a megabyte would block the
        event loop for tenths of a second.
        """
        added: list[_Unread] = []
        references, literals, end = MOST_REFERENCES, MOST_LITERALS, len(block)
        while at < end:
            first = block[at]
            if first & 0x80:
                index, at = _integer(block, at, 0x7F)
                self._name(index, added)
                references -= 1
            elif first & 0xE0 == 0x20:
                raise BadBlock("table size update behind a field")
            else:
                index, at = _integer(block, at, 0x3F if first & 0x40 else 0x0F)
                name: bytes | int = self._name(index, added) if index else at
                value_at = at if index else _string(block, at, -1)[1]
                at = _string(block, value_at, -1)[1]
                if first & 0x40:
                    added.append((name, value_at))
                literals -= 1
            if references < 0 or literals < 0:
                raise BlockTooLong
        self._add(block, added)

    def _name(self, index: int, added: list[_Unread]) -> bytes | int:
        """Return an entry's name, or its offset in the block, as if `added` were in the table."""
        behind = index - _DYNAMIC
        if 0 <= behind < len(added):
            return added[-1 - behind][0]
        return self._entry(index - len(added) if behind >= 0 else index)[0]

    def _add(self, block: bytes, added: list[_Unread]) -> None:
        """Add the last entries that fit the table, after one more that evicts all older ones."""
        fields: list[tuple[bytes, bytes]] = []
        left = self._table.maxsize
        for name, value_at in reversed(added):
            key = _string(block, name, TABLE_STRING_BYTES)[0] if isinstance(name, int) else name
            value = _string(block, value_at, TABLE_STRING_BYTES)[0]
            if key is None or value is None:
                key, value = b"", _TOO_LONG
            fields.append((key, value))
            left -= len(key) + len(value) + FIELD_BYTES
            if left < 0:
                break
        for key, value in reversed(fields):
            self._table.add(key, value)
            self.changes += 1

    def _entry(self, index: int) -> tuple[bytes, bytes]:
        if index >= _DYNAMIC:
            return self._table.dynamic_entries[index - _DYNAMIC]
        if index == 0:
            raise BadBlock("index 0")
        return _STATIC[index - 1]

    def _resize(self, block: bytes, at: int) -> int:
        size, at = _integer(block, at, 0x1F)
        if size > TABLE_BYTES:
            raise BadBlock(f"table of {size} bytes")
        self._table.maxsize = size
        self.changes += 1
        return at


def _integer(block: bytes, at: int, most: int) -> tuple[int, int]:
    """Decode the integer at `at`, whose prefix has the bits of `most`; return it and its end."""
    number = block[at] & most
    at += 1
    if number < most:
        return number, at
    for shift in range(0, 7 * INTEGER_OCTETS, 7):
        octet = block[at]
        at += 1
        number += (octet & 0x7F) << shift
        if octet < 0x80:
            return number, at
    raise BadBlock("integer is too long")


def _string(block: bytes, at: int, most: int) -> tuple[bytes | None, int]:
    """Decode the string at `at`; return it and its end.  None for more than `most` bytes."""
    first = block[at]
    length, at = _integer(block, at, 0x7F)
    end = at + length
    if end > len(block):
        raise BadBlock("string is cut short")
    if length > most:
        return None, end
    text = block[at:end]
    if first & 0x80:
        text = _expanded(text) if length <= _CACHED_STRING_BYTES else decode_huffman(text)
    return text, end


@lru_cache(maxsize=4096)
def _expanded(text: bytes) -> bytes:
    """Do as `decode_huffman`, an octet at a time."""
    state = flags = 0
    decoded = b""
    for octet in text:
        state, flags, symbols = _octet(state, octet)
        decoded += symbols
    if text and not flags & HUFFMAN_COMPLETE:
        raise BadBlock("incomplete Huffman string")
    return decoded


@lru_cache(maxsize=4096)
def _octet(state: int, octet: int) -> tuple[int, int, bytes]:
    """Decode eight bits of a Huffman string; return the next state, its flags and the symbols."""
    symbols = b""
    flags = 0
    for half in (octet >> 4, octet & 0x0F):
        state, flags, symbol = HUFFMAN_TABLE[state * 16 + half]
        if flags & HUFFMAN_FAIL:
            raise BadBlock("invalid Huffman string")
        if flags & HUFFMAN_EMIT_SYMBOL:
            symbols += bytes((symbol,))
    return state, flags, symbols
