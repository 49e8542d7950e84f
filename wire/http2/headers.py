"""HPACK header blocks: a decoder with a cache, and the encoders of server and client.

The dynamic table makes a block's meaning depend on all blocks before it, so a connection has one
decoder, which gets every block in order.  Clients send the same block again and again.  While the
table does not change, the same bytes mean the same headers, and `HeaderDecoder` uses its cache.

The server's encoder never changes the peer's table, so responses can be built from constants and
sent in any order.  The client's encoder uses the table, so that its blocks are short and repeat.

The loops over the fields are our own, because hpack's log every field and block at the level DEBUG,
including the tokens of users.  They also take about five times as long to decode the headers of
Go's clients (nine fields, of which the timeout is new with every call).
Source: RFC 7541.
"""

from collections.abc import Callable, Hashable, Iterable
from typing import Any

from hpack import HPACKError

from trioetcd.wire.http2.frames import Code, ConnectionFault
from trioetcd.wire.http2.hpack_tables import (
    FIELD_BYTES,
    SHORT_BYTES,
    STATIC,
    Field,
    FieldTable,
    encode_integer,
    encode_string,
    expand,
    expand_short,
)

type Headers = tuple[tuple[bytes, bytes], ...]

MAX_LIST_BYTES = 64 * 1024  # SETTINGS_MAX_HEADER_LIST_SIZE; as much as over HTTP/1.1
CACHED_BLOCKS = 64  # a client that sends more different ones gains little
SIZE_UPDATE = b"\x20"  # sets the size of our dynamic table to 0, RFC 7541 §6.3
TABLE_BYTES = 4096  # SETTINGS_HEADER_TABLE_SIZE, the default
INTEGER_OCTETS = 4  # of a long integer after its prefix; no valid one here has more
# A string that fits the table may take so many bytes in a block: Huffman codes have up to 30 bits.
TABLE_STRING_BYTES = TABLE_BYTES * 30 // 8
MAX_REFERENCES = 2048  # indexed fields that are skipped in a block that is too large
MAX_LITERALS = 16384  # literal fields that are skipped in a block that is too large
LEADING_FIELDS = 32  # indexed ones that are decoded together, before their size is checked
_SKIP = -1  # as the maximum of `_string`: only find the string's end
_TOO_LONG = bytes(TABLE_BYTES)  # stands for any string that does not fit the table
_SHIFTS = range(0, 7 * INTEGER_OCTETS, 7)  # of the octets after an integer's prefix
_DYNAMIC = len(STATIC) + 1  # the first index of the dynamic table
_ONE_BYTE = bytes(range(0x81, 0xFF))  # each is a whole indexed field
_POSITIONS = bytes.maketrans(_ONE_BYTE, bytes(range(len(_ONE_BYTE))))  # in `FieldTable.fields`

type _Unread = tuple[bytes | int, int]  # a name, or its offset in the block; the value's offset


class BadBlock(Exception):
    """The block cannot be decoded, so the table's state is lost."""


class TooManyHeaders(Exception):
    """The fields exceed the announced limit; later blocks can still be decoded."""


class BlockTooLong(Exception):
    """The fields exceed the limit by so much that the rest is not decoded: the table is lost."""


class BlockDecoder:
    """Decodes the header blocks of one direction, and keeps its dynamic table.

    The high bits of a field's first byte give its form, and the others begin a number, RFC 7541 §6:

        1xxxxxxx  the index of a whole field in the table
        01xxxxxx  a literal that is added to the table; the index of its name, or 0 if that follows
        001xxxxx  a new size of the table
        000?xxxx  a literal that is not added
    """

    def __init__(self, list_bytes: int) -> None:
        """`list_bytes` limits a block's fields, as SETTINGS_MAX_HEADER_LIST_SIZE counts them."""
        self.table = FieldTable(TABLE_BYTES)
        self._list_bytes = list_bytes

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
        table, end = self.table, len(block)
        # Nearly all fields are indexed in one byte, and come before the others.
        leading = block[: end - len(block.lstrip(_ONE_BYTE))][:LEADING_FIELDS].translate(_POSITIONS)
        fields = [*map(table.fields.__getitem__, leading)]
        left = self._list_bytes - sum(map(table.sizes.__getitem__, leading))  # of the limit
        at = len(leading)
        while at < end and left >= 0:
            start, first = at, block[at]
            if first & 0x80:  # indexed
                index, at = (first - 0x80, at + 1) if first < 0xFF else _integer(block, at, 0x7F)
                if not index:
                    raise BadBlock("index 0")
                fields.append(table.fields[index - 1])
                left -= table.sizes[index - 1]
            elif first & 0xE0 == 0x20:  # a size update
                if fields:
                    raise BadBlock("table size update behind a field")
                at = self._resize(block, at)
            else:  # a literal: to be indexed, not, or never
                mask = 0x3F if first & 0x40 else 0x0F
                index = first & mask
                index, at = (index, at + 1) if index < mask else _integer(block, at, mask)
                name, at = (table.fields[index - 1][0], at) if index else _string(block, at, left)
                value, at = _string(block, at, left)
                if value is None or name is None:
                    self._skim(block, start)
                    raise TooManyHeaders
                field = name, value
                fields.append(field)
                left -= len(name) + len(value) + FIELD_BYTES
                if first & 0x40:
                    table.add(field)
        if left < 0:
            self._skim(block, at)
            raise TooManyHeaders
        return tuple(fields)

    def _skim(self, block: bytes, at: int) -> None:
        """Apply the rest of a rejected block to the table, without returning its fields.

        Only strings that stay in the table are decoded: Huffman decoding a megabyte would block the
        event loop for tenths of a second.
        """
        added: list[_Unread] = []
        references, literals, end = MAX_REFERENCES, MAX_LITERALS, len(block)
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
                value_at = at if index else _string(block, at, _SKIP)[1]
                at = _string(block, value_at, _SKIP)[1]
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
        if not index:
            raise BadBlock("index 0")
        return self.table.fields[index - 1 - (len(added) if behind >= 0 else 0)][0]

    def _add(self, block: bytes, added: list[_Unread]) -> None:
        """Add the last entries that fit the table, after one more that evicts all older ones."""
        fields: list[tuple[bytes, bytes]] = []
        left = self.table.max_bytes
        for name, value_at in reversed(added):
            key = _string(block, name, TABLE_STRING_BYTES)[0] if isinstance(name, int) else name
            value = _string(block, value_at, TABLE_STRING_BYTES)[0]
            if key is None or value is None:
                key, value = b"", _TOO_LONG
            fields.append((key, value))
            left -= len(key) + len(value) + FIELD_BYTES
            if left < 0:
                break
        for field in reversed(fields):
            self.table.add(field)

    def _resize(self, block: bytes, at: int) -> int:
        size, at = _integer(block, at, 0x1F)
        if size > TABLE_BYTES:
            raise BadBlock(f"table of {size} bytes")
        self.table.resize(size)
        return at


def _integer(block: bytes, at: int, maximum: int) -> tuple[int, int]:
    """Decode the integer at `at`, whose prefix has the bits of `maximum`; return it and its end."""
    number = block[at] & maximum
    at += 1
    if number < maximum:
        return number, at
    for shift in _SHIFTS:
        octet = block[at]
        at += 1
        number += (octet & 0x7F) << shift
        if octet < 0x80:
            return number, at
    raise BadBlock("integer is too long")


def _string(block: bytes, at: int, maximum: int) -> tuple[bytes | None, int]:
    """Decode the string at `at`; return it and its end.  None for more than `maximum` bytes."""
    first = block[at]
    length, at = (first & 0x7F, at + 1) if first & 0x7F < 0x7F else _integer(block, at, 0x7F)
    end = at + length
    if end > len(block):
        raise BadBlock("string is cut short")
    if length > maximum:
        return None, end
    text = block[at:end]
    if first & 0x80:
        text = expand_short(text) if length <= SHORT_BYTES else expand(text)
    return text, end


class HeaderDecoder[T]:
    """The connection's only HPACK decoder, behind a cache.

    Invariant: the cache is valid for the dynamic table in its current state.
    """

    def __init__(self, interpret: Callable[[Headers], T], too_many: T | None = None) -> None:
        """`interpret` translates headers; `decode` caches and returns its results.

        `too_many` is returned for more than MAX_LIST_BYTES of headers.  Without it they close the
        connection.
        """
        self._interpret = interpret
        self._too_many = too_many
        self._decoder = BlockDecoder(MAX_LIST_BYTES)
        self._cache: dict[bytes, T] = {}
        self.get = self._cache.get  # looks up a block in the cache
        self.pending: T | None = None  # see `put_back`

    def put_back(self, meaning: T) -> None:
        """Have `decode` return this once more, when a fast path leaves a decoded block to h2.

        Decoding the block again could change the table a second time.
        """
        self.pending = meaning

    def decode(self, block: bytes) -> T:
        """Translate a block.  Raises ConnectionFault: without a valid table nothing can follow."""
        known, self.pending = self.pending or self._cache.get(block), None
        if known is not None:
            return known
        table = self._decoder.table
        changes = table.changes
        try:
            meaning = self._interpret(self._decoder.decode(block))
        except (TooManyHeaders, BlockTooLong) as error:
            if self._too_many is None or isinstance(error, BlockTooLong):
                raise ConnectionFault(Code.ENHANCE_YOUR_CALM, "header list is too large") from error
            meaning = self._too_many
        except BadBlock as error:
            raise ConnectionFault(Code.COMPRESSION_ERROR, f"bad header block: {error}") from error
        if table.changes != changes:
            self._cache.clear()
        elif len(self._cache) < CACHED_BLOCKS and meaning is not self._too_many:
            self._cache[block] = meaning
        return meaning


class StatelessEncoder:
    """Replaces h2's encoder; it uses no dynamic table, so blocks may be sent in any order.

    When the peer announces another table size, the next block has to begin with a size update,
    RFC 7541 §4.2.  nghttp2 closes a connection without one.
    """

    def __init__(self) -> None:
        self.owes_update = False

    @property
    def header_table_size(self) -> int:
        return 0

    @header_table_size.setter
    def header_table_size(self, _: int) -> None:
        """Called by h2 when the peer's SETTINGS arrive."""
        self.owes_update = True

    def encode(self, headers: Iterable[tuple[bytes, bytes]], huffman: bool = False) -> bytes:
        return self.take_update() + encode(headers)

    def take_update(self) -> bytes:
        """Return what the next block has to begin with; the caller must send it."""
        if not self.owes_update:
            return b""
        self.owes_update = False
        return SIZE_UPDATE


_STATUS_200 = b"\x88"  # an index into the static table, RFC 7541 appendix A


def encode(headers: Iterable[tuple[bytes, bytes]]) -> bytes:
    """Encode a block of literals, which leave the dynamic table as it is, RFC 7541 §6.2.2."""
    block = bytearray()
    for name, value in headers:
        if name == b":status" and value == b"200":
            block += _STATUS_200
            continue
        block.append(0)
        block += encode_string(name)
        block += encode_string(value)
    return bytes(block)


# -- The client's encoder: headers of similar calls take a dozen bytes instead of about 170.


MAX_CACHED_BLOCKS = 256  # blocks in the cache; a client uses some dozens

Request = Hashable
"""The cache key of a request: different for requests with different header fields."""


class RequestEncoder:
    """The connection's only encoder.  Every block has to be sent, and in order.

    Invariant: blocks in `_known` consist of table indexes only, so that they do not change the
    table, and they are dropped when the table changes.
    """

    def __init__(self, fields_of: Callable[[Any], Headers]) -> None:
        self._fields_of = fields_of
        self._table = FieldTable(TABLE_BYTES)  # a copy of the server's
        self._known: dict[Request, bytes] = {}
        self._size = self._least_size = TABLE_BYTES  # of the table, since the last block

    def resize(self, maximum: int) -> None:
        """Limit the table to `maximum` bytes, as the server's SETTINGS say."""
        size = min(maximum, TABLE_BYTES)
        if size != self._size:
            self._size, self._least_size = size, min(self._least_size, size)
            self._known.clear()

    def encode(self, request: Request) -> bytes:
        block = self._known.get(request)
        if block is None:
            fields, changes = self._fields_of(request), self._table.changes
            block = self._size_updates() + b"".join(map(self._encode_field, fields))
            is_repeatable = self._table.changes == changes
            if not is_repeatable or len(self._known) >= MAX_CACHED_BLOCKS:
                self._known.clear()
            if is_repeatable:
                self._known[request] = block
        return block

    def _size_updates(self) -> bytes:
        """A block announces only the smallest size and the last, RFC 7541 §4.2."""
        updates = b""
        for size in self._least_size, self._size:
            if size != self._table.max_bytes:
                self._table.resize(size)
                updates += encode_integer(size, 0x1F, 0x20)
        self._least_size = self._size
        return updates

    def _encode_field(self, field: Field) -> bytes:
        """Refer to the field in the table, or else add it, RFC 7541 §6.1 and §6.2.1."""
        known = self._table.fields
        if field in known:
            return encode_integer(known.index(field) + 1, 0x7F, 0x80)
        name, value = field
        index = next((at for at, (other, _) in enumerate(known, 1) if other == name), 0)
        self._table.add(field)
        new_name = b"" if index else encode_string(name)
        return encode_integer(index, 0x3F, 0x40) + new_name + encode_string(value)
