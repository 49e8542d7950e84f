"""The metadata with which members introduce themselves."""

import pytest

from trioetcd.server.peer.protocol import Introduction
from trioetcd.wire.errors import Refused
from trioetcd.wire.grpc.metadata import metadata_of


@pytest.mark.parametrize(
    ("field", "bits"), [("cluster_id", 64), ("sender", 64), ("to", 64), ("format", 32)]
)
def test_numbers_must_fit_the_messages_that_repeat_them(field: str, bits: int):
    def received(number: int) -> int:
        sent = Introduction(1, 2, 3)._replace(**{field: number})
        return getattr(Introduction.of(metadata_of(sent.headers())), field)

    assert received(2**bits - 1) == 2**bits - 1
    for number in (-1, 2**bits):
        with pytest.raises(Refused, match="lacks valid peer metadata"):
            received(number)
