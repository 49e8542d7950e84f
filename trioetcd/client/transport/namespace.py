"""Key namespaces: a prefix that is added to the keys of requests and removed from responses.

Source: etcd client/v3/namespace.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from trioetcd.client.values import ALL, prefix_end
from trioetcd.wire.pb import etcdserverpb as pb
from trioetcd.wire.pb import v3electionpb as election
from trioetcd.wire.pb import v3lockpb as lock

if TYPE_CHECKING:
    from google.protobuf.message import Message

_REQUESTS_WITH_KEYS: dict[str, type[Message]] = {
    "/etcdserverpb.KV/Range": pb.RangeRequest,
    "/etcdserverpb.KV/RangeStream": pb.RangeRequest,
    "/etcdserverpb.KV/Put": pb.PutRequest,
    "/etcdserverpb.KV/DeleteRange": pb.DeleteRangeRequest,
    "/etcdserverpb.KV/Txn": pb.TxnRequest,
    "/etcdserverpb.Watch/Watch": pb.WatchRequest,
    "/v3lockpb.Lock/Lock": lock.LockRequest,
    "/v3lockpb.Lock/Unlock": lock.UnlockRequest,
    "/v3electionpb.Election/Campaign": election.CampaignRequest,
    "/v3electionpb.Election/Proclaim": election.ProclaimRequest,
    "/v3electionpb.Election/Leader": election.LeaderRequest,
    "/v3electionpb.Election/Observe": election.LeaderRequest,
    "/v3electionpb.Election/Resign": election.ResignRequest,
}


def keys_in(path: str, request: bytes) -> Iterator[bytes]:
    """The keys in an encoded request of the method at `path`; of a range, the first key."""
    if path in _REQUESTS_WITH_KEYS:
        yield from _keys(_REQUESTS_WITH_KEYS[path].FromString(request))


def _keys(message: Message) -> Iterator[bytes]:
    for field, value in message.ListFields():
        if field.name in ("key", "name"):
            yield value
        elif field.message_type is not None:
            for part in value if isinstance(message, pb.TxnRequest) else [value]:
                yield from _keys(part)


def with_prefix(prefix: bytes, path: str, request: bytes) -> bytes:
    """An encoded request of the method at `path`, with the prefix added to its keys."""
    if not prefix or path not in _REQUESTS_WITH_KEYS:
        return request
    message = _REQUESTS_WITH_KEYS[path].FromString(request)
    _add_prefix(prefix, message)
    return message.SerializeToString()


def _add_prefix(prefix: bytes, message: Message) -> None:
    match message:
        case pb.TxnRequest():
            for part in (*message.compare, *message.success, *message.failure):
                _add_prefix(prefix, part)
        case pb.RequestOp() | pb.WatchRequest():
            for _, request in message.ListFields():
                _add_prefix(prefix, request)
        # An empty key stays empty, so that the server rejects it as it does without a namespace.
        case pb.PutRequest() | lock.UnlockRequest() if message.key:
            message.key = prefix + message.key
        case pb.RangeRequest() | pb.DeleteRangeRequest() | pb.Compare() if message.key:
            message.key, message.range_end = _range(prefix, message.key, message.range_end)
        case pb.WatchCreateRequest():  # the server accepts an empty key here, as the smallest key
            message.key, message.range_end = _range(prefix, message.key or b"\0", message.range_end)
        case lock.LockRequest() | election.CampaignRequest() | election.LeaderRequest():
            message.name = prefix + message.name
        case election.ProclaimRequest() | election.ResignRequest() if message.HasField("leader"):
            leader = message.leader
            leader.name, leader.key = prefix + leader.name, prefix + leader.key


def _range(prefix: bytes, key: bytes, end: bytes) -> tuple[bytes, bytes]:
    if end == ALL:
        return prefix + key, prefix_end(prefix)
    return prefix + key, end and prefix + end


def remove_prefix(prefix: bytes, response: Message) -> None:
    """Remove the prefix from the keys of a response, in place."""
    match response:
        case pb.TxnResponse():
            for part in response.responses:
                remove_prefix(prefix, part)
            return
        case pb.ResponseOp() | pb.RangeStreamResponse():
            for _, inner in response.ListFields():
                remove_prefix(prefix, inner)
            return
        case pb.LeaseTimeToLiveResponse():  # a lease may also have keys outside the namespace
            inside = [key[len(prefix) :] for key in response.keys if key.startswith(prefix)]
            response.keys[:] = [key for key in inside if key]
            return
        case pb.RangeResponse():
            found = list(response.kvs)
        case pb.PutResponse():
            found = [response.prev_kv]
        case pb.DeleteRangeResponse():
            found = list(response.prev_kvs)
        case pb.WatchResponse():
            found = [kv for event in response.events for kv in (event.kv, event.prev_kv)]
        case election.LeaderResponse():
            found = [response.kv]
        case election.CampaignResponse():
            leader = response.leader
            leader.name, leader.key = leader.name[len(prefix) :], leader.key[len(prefix) :]
            return
        case lock.LockResponse():
            response.key = response.key[len(prefix) :]
            return
        case _:
            return
    for kv in found:
        if kv.key:  # an absent `prev_kv` must stay absent
            kv.key = kv.key[len(prefix) :]
