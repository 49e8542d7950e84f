"""Go's client is told to repeat a write only if the write was certainly not proposed."""

import pytest

from trioetcd.wire import errors
from trioetcd.wire.grpc.go_clients import NEVER_SENT
from trioetcd.wire.grpc.server.go_retries import as_sent
from trioetcd.wire.grpc.server.service import Context
from trioetcd.wire.net.network import Peer

PUT, RANGE = "/etcdserverpb.KV/Put", "/etcdserverpb.KV/Range"
REFUSALS = {
    errors.MemberDamaged,
    errors.MemberDiskFull,
    errors.LogIncomplete,
    errors.OtherHistory,
    errors.MemberDiffers,
    errors.ClusterUnprotected,
}


def is_repeated(error: errors.EtcdError, path: str = PUT, agent: bytes = b"grpc-go/1.82.1") -> bool:
    sent = as_sent(error, Context(path, {"user-agent": (agent,)}, Peer()))
    return (sent.status, sent.text) == (errors.Status.UNAVAILABLE, NEVER_SENT)


def test_only_the_refusals_of_a_member_are_reworded():
    assert {kind for kind in errors.BY_TEXT.values() if is_repeated(kind())} == REFUSALS
    assert not is_repeated(errors.damaged_midway())


@pytest.mark.parametrize(
    ("path", "agent", "expected"),
    [
        (PUT, b"kube-apiserver/v1.34 grpc-go/1.72.1", True),
        ("/v3lockpb.Lock/Lock", b"grpc-go/1.26.0", True),
        (RANGE, b"grpc-go/1.82.1", False),
        (PUT, b"trioetcd (host; pid 1)", False),
        (PUT, b"grpc-python/1.86.1 grpc-c/50.0.0 (linux; chttp2)", False),
        (PUT, b"", False),
    ],
)
def test_other_clients_and_reads_get_the_cause(path: str, agent: bytes, expected: bool):
    assert is_repeated(errors.MemberDiffers(), path, agent) == expected
