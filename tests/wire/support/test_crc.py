"""The checksum equals that of the standard, and that of the library of releases up to 0.9.0."""

import random
import zlib

import pytest

from tests.prerequisites import require_module
from trioetcd.wire.support import crc
from trioetcd.wire.support.crc import crc32c


def test_the_examples_of_rfc_3720_have_their_checksums():
    examples = bytes(32), b"\xff" * 32, bytes(range(32)), bytes(range(31, -1, -1))  # §B.4
    assert list(map(crc32c, examples)) == [0x8A9136AA, 0x62A8AB43, 0x46DD794E, 0x113FDB5C]


@pytest.mark.parametrize("previous", [0, 1, 0x80000000, 0x12345678, 0xFFFFFFFF])
def test_a_checksum_continues_as_in_earlier_releases(previous: int):
    """The library has separate code for short inputs, whole vectors and their remainders."""
    extend = require_module("google_crc32c").extend
    data = random.Random(previous).randbytes(2**20 + 1)
    for size in [*range(1100), *(2**n + more for n in range(11, 21) for more in (-1, 0, 1))]:
        assert crc32c(data[:size], previous) == extend(previous, data[:size]), size


def test_the_installed_library_has_no_fault():
    assert crc.crc_fault() == ""


WRONG = {
    "another polynomial": zlib.crc32,
    "wrong for long data": lambda data, previous=0: crc32c(data, previous) ^ (len(data) > 2048),
    "wrong for short data": lambda data, previous=0: crc32c(data, previous) ^ (len(data) < 16),
    "does not continue": lambda data, previous=0: crc32c(data),
}


@pytest.mark.parametrize("fault", WRONG)
def test_a_wrong_library_is_named(fault: str, monkeypatch):
    monkeypatch.setattr(crc, "crc32c", WRONG[fault])
    assert "fastcrc" in crc.crc_fault()
