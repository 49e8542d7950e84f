"""The disk of a simulated member as a value, and the kinds of damage to its files."""

import random
from collections.abc import Sequence
from dataclasses import dataclass, replace

from tests.sim.member import FaultyMember
from trioetcd.actors.backend.buckets import KEY
from trioetcd.actors.backend.checksums import Checksums
from trioetcd.actors.backend.engine import MemoryEngine

KINDS = ("zeroed", "junk", "flipped", "cut", "missing", "stale")
LOG_FILES = ("first segment", "last segment")
FILES = (*LOG_FILES, "database", "snapshot file", "log-end", "identity")
# All files at once: the log's directory, or the whole volume.
FOLDERS = ("log", "volume")
SECTOR = 512


@dataclass(frozen=True)
class Image:
    """What a disk holds at one moment.  Neither part is ever changed."""

    files: dict[str, bytes]
    database: MemoryEngine | None

    @classmethod
    def of(cls, member: FaultyMember) -> Image:
        disk = member.disk
        database = member._engine and _copy(member._engine)
        return cls({path: disk.peek(path) for path in disk._files}, database)

    def install(self, member: FaultyMember) -> None:
        member.replace_disk(member.settings)
        for path, data in self.files.items():
            member.disk.mkdir(path.rpartition("/")[0])
            member.disk.poke(path, data)
        member._engine = self.database and _copy(self.database)

    def put_back(self, member: FaultyMember) -> None:
        """Like `install`, but replace only member/wal and member/snap."""
        files = Image.of(member).files
        kept = {path: files[path] for path in files if path.endswith(("log-end", "identity"))}
        replace(self, files=self.files | kept).install(member)

    def path_of(self, file: str) -> str | None:
        suffix = {"snapshot file": ".snap"}.get(file, ".wal" if file in LOG_FILES else file)
        found = sorted(path for path in self.files if path.endswith(suffix))
        return found[0 if file == "first segment" else -1] if found else None


def _copy(engine: MemoryEngine) -> MemoryEngine:
    copy = MemoryEngine()
    copy._buckets = {name: rows.copy() for name, rows in engine._buckets.items()}
    copy._checksums, copy._bytes = Checksums(engine._checksums.sums), engine._bytes
    return copy


def damaged(
    image: Image, file: str, kind: str, earlier: Sequence[Image], rng: random.Random
) -> Image:
    """`earlier` are images of the same disk, the oldest first."""
    if file == "volume":
        return earlier[0] if kind == "stale" else Image({}, None)
    if file == "log":
        files = {path: data for path, data in image.files.items() if "/wal/" not in path}
        if kind == "stale":
            files |= {path: data for path, data in earlier[0].files.items() if "/wal/" in path}
        return replace(image, files=files)
    if file == "database":
        return replace(image, database=_damaged_database(image.database, kind, earlier[0], rng))
    files, path = dict(image.files), image.path_of(file)
    if path is None:
        pass
    elif kind == "missing":
        del files[path]
    elif kind == "stale":
        files[path] = next((one.files[path] for one in earlier if path in one.files), files[path])
    else:
        files[path] = _damaged_bytes(files[path], kind, rng)
    return replace(image, files=files)


def _damaged_bytes(data: bytes, kind: str, rng: random.Random) -> bytes:
    """Damage a place before the last tenth of what is written, a fifth of the time at its start."""
    used = len(data.rstrip(b"\0")) * 9 // 10
    at = rng.randrange(max(1, used if rng.random() < 0.8 else min(used, 64)))
    if kind == "cut":
        return data[:at]
    if kind == "flipped":
        return (
            data[:at] + bytes([data[at] ^ 1 << rng.randrange(8)]) + data[at + 1 :] if data else b""
        )
    start = at // SECTOR * SECTOR
    size = min(SECTOR, len(data) - start)
    return (
        data[:start]
        + (rng.randbytes(size) if kind == "junk" else bytes(size))
        + data[start + size :]
    )


def _damaged_database(
    database: MemoryEngine | None, kind: str, earlier: Image, rng: random.Random
) -> MemoryEngine | None:
    if kind == "stale":
        return earlier.database
    if kind == "missing" or database is None:
        return None
    copy = _copy(database)
    rows = copy._buckets[KEY]
    key = rng.choice(rows.keys())
    if kind == "cut":
        for later in [*rows.irange(key)]:
            del rows[later]
    else:
        rows[key] = _damaged_bytes(rows[key], kind, rng)
    return copy
