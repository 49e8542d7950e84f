"""Protobuf's parsers in C and in Python read the same in what may stand in the log."""

import os
import subprocess
import sys

import pytest

from tests.architecture.source import ROOT

READ = """
import sys
from google.protobuf.message import DecodeError
from trioetcd.wire.pb import authpb, etcdserverpb

for kind in (etcdserverpb.PutRequest, etcdserverpb.TxnRequest, authpb.User):
    for data in sys.argv[1:]:
        try:
            print(kind.FromString(bytes.fromhex(data)).SerializeToString().hex())
        except DecodeError:
            print("refused")
"""
MESSAGES = [
    b"\x0a\x01a\x12\x01b",
    b"\x8a\x00\x01a\x92\x80\x80\x80\x00\x01b",  # tags with more bytes than they need
    b"\x12\x06\x92\x00\x03\x8a\x00\x01a",  # inside another message
    b"\x1a\x01\xff",  # text that is no UTF-8
]


def read(implementation: str) -> list[str]:
    return subprocess.run(
        [sys.executable, "-c", READ, *(data.hex() for data in MESSAGES)],
        capture_output=True,
        check=True,
        text=True,
        cwd=ROOT,
        env=os.environ | {"PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION": implementation},
    ).stdout.splitlines()


@pytest.mark.slow
def test_both_parsers_read_the_same():
    found = read("python")
    assert found == read("upb")
    assert found[0] == found[1] == MESSAGES[0].hex()
    assert found[-1] == "refused"
