"""Snapshot files that are not what they were, given to `trioetcd util snapshot restore`.

One whose digest tells of it is refused, and so is one cut short.  With a digest made anew nobody
can tell a changed value from a true one: the file is refused or restored, and nothing else happens.
"""

import io
import random
import shutil
from collections.abc import Callable, Iterator
from contextlib import redirect_stderr, redirect_stdout
from hashlib import sha256
from pathlib import Path
from typing import NamedTuple

from trioetcd.cli.util.main import util

DIGEST_BYTES = 32
PAGE_BYTES = 4096
HEADER_BYTES = 300  # of a page: where a flipped bit does most harm


class NotRefused(Exception):
    """A broken file was taken, or refused without a word, or left something behind."""


class Broken(NamedTuple):
    how: str
    content: bytes
    must_fail: bool


def broken_files(whole: bytes, count: int, rng: random.Random) -> Iterator[Broken]:
    """`count` with a flipped bit, as many with a right digest behind it, a tenth cut short."""
    database = whole[:-DIGEST_BYTES]
    for _ in range(count):
        yield Broken("flipped", _flipped(whole, rng.randrange(len(whole)), rng), True)
    for _ in range(count):
        header = rng.randrange(len(database) // PAGE_BYTES) * PAGE_BYTES + rng.randrange(
            HEADER_BYTES
        )
        at = rng.choice((header, rng.randrange(len(database))))
        yield Broken("flipped and signed", _signed(_flipped(database, at, rng)), False)
    for _ in range(count // 10):
        size = rng.randrange(len(database))
        yield Broken("cut", whole[:size], True)
        yield Broken("cut and signed", _signed(database[: size - size % PAGE_BYTES]), True)


def _flipped(content: bytes, at: int, rng: random.Random) -> bytes:
    return content[:at] + bytes([content[at] ^ 1 << rng.randrange(8)]) + content[at + 1 :]


def _signed(database: bytes) -> bytes:
    return database + sha256(database).digest()


def refuse_broken(
    snapshot: Path, count: int, seed: int, home: Path, say: Callable[[str], None]
) -> None:
    """Raises NotRefused."""
    rng = random.Random(seed)
    refused: dict[str, int] = {}
    given: dict[str, int] = {}
    for broken in broken_files(snapshot.read_bytes(), count, rng):
        given[broken.how] = given.get(broken.how, 0) + 1
        refused[broken.how] = refused.get(broken.how, 0) + _is_refused(broken, home)
    for how, files in given.items():
        say(f"  {how}: {files} files, {refused[how]} refused")


def _is_refused(broken: Broken, home: Path) -> bool:
    file, data_dir, said = home / "broken", home / "data-of-broken", io.StringIO()
    file.write_bytes(broken.content)
    with redirect_stderr(said), redirect_stdout(said):
        status = util(["snapshot", "restore", str(file), f"--data-dir={data_dir}"])
    last = said.getvalue().splitlines()[-1]
    if not status and not broken.must_fail:
        shutil.rmtree(data_dir)
        return False
    if not status or not last.startswith("Error: ") or data_dir.exists():
        raise NotRefused(f"{file} ({broken.how}): status {status}, {last}")
    return True
