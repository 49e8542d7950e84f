"""Recognizes states that differ only in the numbers of their revisions, and not in their order.

Consumers and the store only compare revisions, so such states have the same future.  The model
counts revisions from a number whose bytes are easy to find in a pickle and in a protobuf message.
"""

import io
import pickle
import re
from typing import NamedTuple

FIRST_REVISION = 0x11220000
MAX_REVISIONS = 127  # in a run, so that only the lowest seven bits vary
_REVISION = re.compile(rb"(.)(?:\x00\x22\x11|\x80\x88\x89\x01)", re.DOTALL)


class Shape(NamedTuple):
    rest: bytes  # everything but the revisions
    revisions: bytes  # one byte for each


def shape_of(value: object) -> Shape:
    pickler = pickle.Pickler(buffer := io.BytesIO())
    pickler.fast = True  # equal objects then look the same, whether or not they are identical
    pickler.dump(value)
    parts = _REVISION.split(buffer.getvalue())
    return Shape(b"REVISION".join(parts[::2]), bytes(one[0] & 0x7F for one in parts[1::2]))


def ranked(shapes: list[Shape]) -> tuple[bytes, ...]:
    """Replace each revision with its rank among all of them."""
    rests, revisions = zip(*shapes, strict=True)
    joined = b"".join(revisions)
    used = bytes(sorted(set(joined)))
    return *rests, joined.translate(bytes.maketrans(used, bytes(range(len(used)))))
