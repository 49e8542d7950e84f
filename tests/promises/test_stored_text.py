"""Key files and stored settings mean what they meant to the last release, whatever their bytes.

A key file that gave another key would make its archive unreadable.
"""

import codecs
import random
import runpy
from collections.abc import Iterator

import pytest

from tests.promises.history import LAST_RELEASE, unpack
from trioetcd.actors.backup.destination import BackupError
from trioetcd.actors.backup.encryption import read_key
from trioetcd.client.recipes.settings_parser.entries import Entry, Unreadable

SAMPLES = 3000
MARKS = [b"", b"", b"\xef\xbb", codecs.BOM_UTF8, codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE]
MARKS += [codecs.BOM_UTF32_LE, codecs.BOM_UTF32_BE]
ALPHABETS = ["0123456789abcdef", "ab \t\r\n", "aé東🚀", "ab\ufeff\ufffd\0\x85\xa0", "abc\ud800"]
ENCODINGS = ["utf-8", "utf-16-le", "utf-16-be", "utf-32-le", "cp1252"]


def contents() -> Iterator[bytes]:
    """Random bytes and texts, with a right, a wrong or no byte order mark, and some cut short."""
    rng = random.Random(0)
    yield from MARKS
    for _ in range(SAMPLES):
        yield rng.randbytes(32)
        yield rng.choice(MARKS) + rng.randbytes(rng.randrange(28, 40))
        text = "".join(rng.choices(rng.choice(ALPHABETS), k=rng.randrange(80)))
        encoding = rng.choice(ENCODINGS)
        errors = "replace" if encoding == "cp1252" else "surrogatepass"
        marked = rng.choice(["", "\ufeff"]) + text + rng.choice(["", "\n", "\r\n"])
        yield marked.encode(encoding, errors)[: rng.choice([None, None, -1])]
        yield rng.choice(MARKS) + text.encode(encoding, errors)


def released(path: str, folder) -> dict:
    """The names of one module of the last release."""
    unpack(LAST_RELEASE, folder, path)
    return runpy.run_path(str(folder / path))


def outcome(function, argument, *errors: type[Exception]):
    try:
        return function(argument)
    except errors as error:
        return ("refused", str(error))


@pytest.mark.slow
def test_a_key_file_gives_the_same_key(tmp_path):
    old, file = released("actors/backup/encryption.py", tmp_path)["read_key"], tmp_path / "key"
    results = set()
    for data in contents():
        file.write_bytes(data)
        expected = outcome(lambda path: old(path).id, file, BackupError)
        assert outcome(lambda path: read_key(path).id, file, BackupError) == expected, data
        results.add(expected)
    assert len(results) > 2 * SAMPLES


@pytest.mark.slow
def test_a_stored_setting_gives_the_same_text(tmp_path):
    old = released("trioetcd/client/recipes/settings_parser/entries.py", tmp_path)
    results = set()
    for data in contents():
        expected = outcome(old["Entry"].decoded, old["Entry"]("a", data), old["Unreadable"])
        assert outcome(Entry.decoded, Entry("a", data), Unreadable) == expected, data
        results.add(expected)
    assert len(results) > SAMPLES / 2
