"""Sends a request, and reports whether the permission checks allowed it."""

import trio
from google.protobuf.message import Message

from tests.server.api.streams import FakeStream
from tests.server.node.caller import Caller
from trioetcd.wire.errors import EtcdError, PermissionDenied
from trioetcd.wire.grpc.server.service import Context
from trioetcd.wire.pb import etcdserverpb as pb

ALLOWED, DENIED = "allowed", PermissionDenied.text
LEASE = 7


async def outcome(caller: Caller, name: str, request: Message) -> str:
    """Send a request, and return ALLOWED or the error's text.  An error must change no key."""
    method = name.partition(" ")[0]
    service = next((one for one in ("Lease", "Watch") if method.startswith(one)), "KV")
    path, store = f"/etcdserverpb.{service}/{method}", caller.node.parts.store
    revision = store.revision
    with trio.fail_after(10):
        if method in ("RangeStream", "Watch", "LeaseKeepAlive"):
            return await stream_outcome(caller, path, request)
        response = await caller.call(path, request, getattr(pb, f"{method}Response"))
    if not isinstance(response, str):
        return ALLOWED
    assert store.revision == revision
    return response


async def stream_outcome(caller: Caller, path: str, request: Message) -> str:
    stream = FakeStream()
    stream.context = Context(path, caller.metadata, caller.peer)
    stream.ask(request.SerializeToString())
    try:
        with trio.move_on_after(0.01):
            await caller.node.registry.methods[path.encode()].stream(stream)
    except EtcdError as error:
        assert not stream.waiting
        return str(error)
    response = await stream.read()
    if isinstance(request, pb.WatchRequest):  # a watch is refused in a response
        return DENIED if DENIED in pb.WatchResponse.FromString(response).cancel_reason else ALLOWED
    return ALLOWED
