"""Checksums of a database: for each bucket, the sum of the CRC-32C of every row's key and value.

A sum follows the changes: a new row is added, and a deleted one is subtracted.  It is never
recomputed from stored rows, so no commit, compaction or defragmentation can hide damage: a damaged
row that is deleted leaves a wrong sum behind.  Lost and duplicated rows change the sum, too.

The scrub compares rows and sums in small steps, between which the database changes.  It goes
through a bucket from the last row to the first, so that new revisions cannot outrun it, and keeps
the sum that the rows ahead of it must have.  It learns of a wrong row only at the end of the
bucket, so a row that is damaged just behind it is found at the end of the next pass.

Pure.
"""

import struct
from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import compress
from typing import NamedTuple

from trioetcd.actors.backend.buckets import ALL
from trioetcd.actors.backend.errors import DatabaseDamaged, damaged
from trioetcd.wire.support.crc import crc32c

FINDER_BYTES = 16 << 10  # at the end of a row, in which `flipped_bit_finder` looks
_MASK = (1 << 64) - 1
_join = b"".join

type Sums = Mapping[str, int]
"""The checksum of each bucket."""


class Part(NamedTuple):
    """Adjacent rows of a bucket, as they are stored."""

    first_key: bytes
    checksum: int
    size: int  # bytes


type Parts = Callable[[str, bytes | None], Iterable[Part]]
"""Reads the rows of a bucket that come before a key (None: all rows), the last part first."""


def checksum_of(rows: Iterable[tuple[bytes, bytes]]) -> int:
    return sum(map(crc32c, map(_join, rows)))


class Checksums:
    """The sums of one open database, and the position of its scrub."""

    def __init__(self, sums: Sums | None = None) -> None:
        self.sums: Sums = sums or dict.fromkeys(ALL, 0)  # replaced by a commit, never changed
        self._unscrubbed: list[str] = []  # buckets; the scrub is in the last one
        self._before: bytes | None = None  # the scrub continues with the rows before this key
        self._remaining = 0  # the sum of those rows
        self.begin()

    # -- A transaction

    def begin(self) -> None:
        self.next_sums = dict(self.sums)
        self._remaining_change = 0

    def append(self, bucket: str, rows: Iterable[tuple[bytes, bytes]]) -> None:
        """Count rows that come after all that the bucket has had, and so behind the scrub."""
        self.next_sums[bucket] = (self.next_sums[bucket] + checksum_of(rows)) & _MASK

    def replace(self, bucket: str, key: bytes, old: bytes | None, new: bytes | None) -> None:
        """Count a change of one row; None stands for no row."""
        change = 0 if new is None else crc32c(key + new)
        if old is not None:
            change -= crc32c(key + old)
        self.next_sums[bucket] = (self.next_sums[bucket] + change) & _MASK
        if self._before is not None and key < self._before and bucket == self._unscrubbed[-1]:
            self._remaining_change += change

    def remove(self, bucket: str, keys: list[bytes], crcs: list[int]) -> None:
        """Count the deletion of rows, given the CRC of each row's key and value."""
        self.next_sums[bucket] = (self.next_sums[bucket] - sum(crcs)) & _MASK
        if self._before is not None and bucket == self._unscrubbed[-1]:
            self._remaining_change -= sum(compress(crcs, map(self._before.__gt__, keys)))

    def commit(self) -> None:
        self.sums = self.next_sums
        self._remaining += self._remaining_change
        self.begin()

    # -- Verification

    def scrub(self, parts: Parts) -> Iterator[int]:
        """Continue the scrub, or begin another pass; see `Engine.scrub`."""
        self._unscrubbed = self._unscrubbed or list(ALL)
        while self._unscrubbed:
            bucket = self._unscrubbed[-1]
            if self._before is None:
                self._remaining = self.sums[bucket]
            for self._before, checksum, size in parts(bucket, self._before):  # noqa: B020
                self._remaining -= checksum
                yield size
            if self._remaining & _MASK:
                raise mismatch(bucket)
            self._unscrubbed.pop()
            self._before = None


def compare(found: Sums, expected: Sums) -> None:
    """Raises DatabaseDamaged unless the sums are equal."""
    for bucket in ALL:
        if found[bucket] != expected[bucket]:
            raise mismatch(bucket)


def verified(
    bucket: str, rows: Iterable[tuple[bytes, bytes]], expected: int
) -> Iterator[tuple[bytes, bytes]]:
    """Yield all rows of a bucket.  Raises DatabaseDamaged after the last one if they are wrong."""
    for row in rows:
        expected -= crc32c(_join(row))
        yield row
    if expected:
        raise mismatch(bucket)


def flipped_bit_finder(excess: int) -> Callable[[tuple[bytes, bytes]], bool]:
    """Return a test of whether one flipped bit in a row explains a sum's `excess`.

    A CRC is linear, so a flip changes it by a pattern that depends only on the bit's distance from
    the end.  One in 2 ** 32 of the bits that are tested fits by chance.
    """
    distances: dict[int, int] = {}
    for bit in range(8):
        flipped, plain = crc32c(bytes([1 << bit])), crc32c(b"\0")
        for distance in range(FINDER_BYTES):
            distances[flipped ^ plain] = distance
            flipped, plain = crc32c(b"\0", flipped), crc32c(b"\0", plain)

    def explains(row: tuple[bytes, bytes]) -> bool:
        data = _join(row)
        crc = crc32c(data)
        return distances.get(crc ^ (crc - excess), len(data)) < len(data)

    return explains


def mismatch(bucket: str) -> DatabaseDamaged:
    return damaged(f"checksum mismatch in bucket {bucket}")


# -- The stored form: one row in a tree of its own, which is no bucket.  So it is in no snapshot or
# hash, and earlier releases ignore it.

TREE = "checksums"
ROW_KEY = b"1"  # the number of this format
_ROW = struct.Struct(f">QQ{len(ALL)}Q")


class StoredSums(NamedTuple):
    """The sums, stamped with the commit that they belong to.

    A startup compares the sums whatever their stamp: another commit's stamp means a lost page.
    """

    transaction: int  # LMDB's number of the commit
    consistent_index: int
    sums: Sums

    def encode(self) -> bytes:
        row = _ROW.pack(self.transaction, self.consistent_index, *map(self.sums.get, ALL))
        return row + struct.pack(">I", crc32c(row))

    @staticmethod
    def decode(key: bytes, value: bytes) -> StoredSums:
        """Raises DatabaseDamaged."""
        row, crc = value[:-4], int.from_bytes(value[-4:], "big")
        if key != ROW_KEY or len(row) != _ROW.size or crc32c(row) != crc:
            raise damaged("its stored checksums are unreadable")
        transaction, index, *sums = _ROW.unpack(row)
        return StoredSums(transaction, index, dict(zip(ALL, sums, strict=True)))
