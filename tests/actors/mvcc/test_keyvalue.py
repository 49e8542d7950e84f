"""Stored KeyValues are read without being parsed."""

import pytest

from trioetcd.actors.mvcc.rows import encode_put, is_created_at


@pytest.mark.parametrize("key", [b"k", b"\x10\x02", b"k" * 128, b"k" * 20_000], ids=len)
def test_only_the_create_revision_is_recognized(key: bytes):
    revisions = [2, 127, 128, 130, 1 << 14, 1 << 40]
    for create in revisions:
        row = encode_put(key, b"v", create, 130, 2, 0)
        assert [one for one in revisions if is_created_at(row, key, one)] == [create]
