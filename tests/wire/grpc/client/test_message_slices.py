"""Long messages in slices: however their bytes come, the slices add up to them."""

import random

import pytest

from trioetcd.wire.grpc.client.calls import (
    SLICE_BYTES,
    SliceFormat,
    SlicingReader,
    elements_end,
)
from trioetcd.wire.grpc.framing import frame
from trioetcd.wire.pb import etcdserverpb, mvccpb

EVENTS = 11 << 3 | 2
MORE = etcdserverpb.WatchResponse(fragment=True).SerializeToString()
Response = etcdserverpb.WatchResponse


def response(sizes: list[int]) -> etcdserverpb.WatchResponse:
    header = etcdserverpb.ResponseHeader(revision=1000, cluster_id=1 << 63)
    events = [
        mvccpb.Event(kv=mvccpb.KeyValue(key=b"k", value=bytes(size), mod_revision=number))
        for number, size in enumerate(sizes, 1)
    ]
    return Response(header=header, watch_id=300, events=events)


@pytest.mark.quick(3)
@pytest.mark.parametrize("seed", range(10))
def test_slices_add_up_to_the_messages(seed: int):
    rng = random.Random(seed)
    sent = [
        response([rng.choice((0, 100, 50_000, 2 * SLICE_BYTES)) for _ in range(rng.randrange(9))])
        for _ in range(4)
    ]
    data = b"".join(frame(message.SerializeToString()) for message in sent)
    reader = SlicingReader(1 << 30, b"identity", SliceFormat(EVENTS, MORE))
    slices = []
    at = 0
    while at < len(data):
        size = rng.randrange(1, 100_000)
        slices += map(Response.FromString, reader.feed(data[at : at + size]))
        at += size
    assert reader.buffered == 0
    for message in sent:
        whole = Response()
        while (part := slices.pop(0)).fragment:
            assert part.events
            whole.MergeFrom(part)
        whole.MergeFrom(part)
        whole.fragment = False
        assert whole == message
    assert not slices


def test_no_slice_is_cut_without_an_element():
    """It would be taken for news of progress."""
    data = response([1, 100]).SerializeToString()
    ends = sorted({elements_end(data[:size], EVENTS) for size in range(len(data) + 1)})
    assert ends[0] == 0
    assert [len(Response.FromString(data[:end]).events) for end in ends] == [0, 1, 2]
    assert elements_end(b"\x09" + bytes(8) + data, EVENTS) == 0  # a field of a kind we do not know
