"""Reads from a transaction's response which branches have run."""

from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from google.protobuf.message import DecodeError

from trioetcd.actors.mvcc.txn import SUCCEEDED
from trioetcd.wire.pb import etcdserverpb

MAX_PARSED_BYTES = 2 << 20  # a larger response would take too long for one step
START_BYTES = 64  # enough for the header and the field after it


class Branch(NamedTuple):
    succeeded: bool
    nested: dict[int, Branch]  # by the position of their operation in this branch


def branch_of(pieces: Sequence[bytes]) -> Branch:
    """The branch of a TxnResponse in pieces.  A large response yields no nested branches."""
    if sum(map(len, pieces)) <= MAX_PARSED_BYTES:
        with suppress(DecodeError):  # it is nested too deeply
            return _branch(etcdserverpb.TxnResponse.FromString(b"".join(pieces)))
    start = b"".join(piece[:START_BYTES] for piece in pieces[:2])
    header_end = 2 + start[1]  # field 1, whose tag and length take one byte each
    return Branch(start.startswith(SUCCEEDED, header_end), {})


def _branch(response: etcdserverpb.TxnResponse) -> Branch:
    nested = {
        position: _branch(one.response_txn)
        for position, one in enumerate(response.responses)
        if one.HasField("response_txn")
    }
    return Branch(response.succeeded, nested)
