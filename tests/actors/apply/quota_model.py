"""Random requests under prefixes with quotas, and an independent count of their usage."""

import random

from trioetcd.server.storage.state import ReplicatedState
from trioetcd.wire.pb import etcdserverpb as pb
from trioetcd.wire.pb import mvccpb

PREFIXES = (b"", b"a", b"a/", b"a/1", b"b", b"\xff")
KEYS = (b"a", b"a/", b"a/1", b"a/12", b"a/2", b"ab", b"b", b"b1", b"c", b"\xff", b"\xff\xff")


def recount(state: ReplicatedState, prefix: bytes) -> tuple[int, int]:
    index = state.store.index
    keys = [key for key in index.keys(b"", None, len(index)) if key.startswith(prefix)]
    values = [mvccpb.KeyValue.FromString(state.store.current_row(key)).value for key in keys]
    return len(keys), sum(map(len, keys + values))


def counted(state: ReplicatedState) -> dict[bytes, tuple[int, int]]:
    return {one.prefix: (one.used_keys, one.used_bytes) for one in state.quotas.all()}


def random_put(rng: random.Random) -> pb.PutRequest:
    key, lease = rng.choice(KEYS), rng.choice([0, 0, 1, 2])
    if rng.random() < 0.15:
        return pb.PutRequest(key=key, lease=lease, ignore_value=True)
    return pb.PutRequest(key=key, lease=lease, value=b"v" * rng.randrange(12))


def random_deletion(rng: random.Random) -> pb.DeleteRangeRequest:
    end = rng.choice([b"", b"", b"", b"\0", rng.choice(KEYS), rng.choice(KEYS)])
    return pb.DeleteRangeRequest(key=rng.choice(KEYS), range_end=end)


def random_txn(rng: random.Random, depth: int = 0) -> pb.TxnRequest:
    """Its writes may overlap: validation lets some overlaps pass."""

    def operation() -> pb.RequestOp:
        choice = rng.random()
        if choice < 0.15 and depth < 2:
            return pb.RequestOp(request_txn=random_txn(rng, depth + 1))
        if choice < 0.2:
            return pb.RequestOp(request_range=pb.RangeRequest(key=b"a", revision=1 << 40))
        if choice < 0.45:
            return pb.RequestOp(request_delete_range=random_deletion(rng))
        return pb.RequestOp(request_put=random_put(rng))

    end = rng.choice([b"", b"c"])
    compare = pb.Compare(key=rng.choice(KEYS), range_end=end, target=pb.Compare.VERSION, version=0)
    success, failure = ([operation() for _ in range(rng.randrange(5))] for _ in range(2))
    return pb.TxnRequest(compare=[compare], success=success, failure=failure)
