"""Asks the cluster who a caller is, and whether it may create a watch.  The proxy has no roles."""

from contextlib import suppress
from typing import NamedTuple

import trio

from trioetcd.client.transport.endpoints import decoded
from trioetcd.grpc_proxy.upstream import RETRY_SECONDS, Upstream, send_nowait
from trioetcd.grpc_proxy.watches.sharing import Range, User
from trioetcd.wire.errors import EtcdError, Status, Stopped, WatchCanceled
from trioetcd.wire.grpc.client.errors import NotGRPC
from trioetcd.wire.grpc.client.failures import classify
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.pb import etcdserverpb as pb
from trioetcd.wire.pb import monitorpb

WATCH = "/etcdserverpb.Watch/Watch"


class Verdict(NamedTuple):
    header: pb.ResponseHeader  # with the member's current revision
    refusal: str = ""  # the member's reason; empty if the watch is allowed
    may_be_compacted: bool = False


async def check(upstream: Upstream, credentials: Headers, range_: Range, start: int = 0) -> Verdict:
    """Check a watch from the revision `start`; waits until a member responds.

    Raises:
        EtcdError: the member would end the caller's stream with this error.
    """
    if range_.end in (b"", b"\0") or range_.key < range_.end:
        with suppress(EtcdError):
            return await _by_transaction(upstream, credentials, range_, start)
    while True:
        try:
            return await _by_trial(upstream, credentials, range_, start)
        except EtcdError as error:
            if not classify(error).blames_endpoint:
                raise
        await trio.sleep(RETRY_SECONDS)


async def identify(upstream: Upstream, credentials: Headers) -> User:
    """Find out with whom a caller may share feeds (see `User`); waits until a member responds."""
    if not credentials:
        return ""
    while True:
        try:
            response = await upstream.call("/monitorpb.Monitor/Identify", b"", credentials)
            return decoded(monitorpb.IdentifyResponse, response).user
        except EtcdError as error:
            if error.status is Status.UNIMPLEMENTED and not isinstance(error, NotGRPC):
                return ""
            if not classify(error).is_transient:
                return credentials
        await trio.sleep(RETRY_SECONDS)


async def _by_transaction(
    upstream: Upstream, credentials: Headers, range_: Range, start: int
) -> Verdict:
    """Confirm the usual case without a watcher on the member.

    A member checks the permissions for both branches of a transaction, so the branch that does not
    run can name a range of any size.  The other one fails if the history has been compacted.
    """
    key, revision = range_.key, start - 1 if start > 1 else start
    history = pb.RangeRequest(key=key, revision=revision, count_only=True, serializable=True)
    whole = pb.RangeRequest(key=key, range_end=range_.end, count_only=True, serializable=True)
    request = pb.TxnRequest(
        success=[pb.RequestOp(request_range=history)], failure=[pb.RequestOp(request_range=whole)]
    )
    response = await upstream.call("/etcdserverpb.KV/Txn", request.SerializeToString(), credentials)
    return Verdict(decoded(pb.TxnResponse, response).header)


async def _by_trial(upstream: Upstream, credentials: Headers, range_: Range, start: int) -> Verdict:
    """Create a watch and close it, which gives the member's own words for a refusal."""
    request = pb.WatchCreateRequest(key=range_.key, range_end=range_.end)
    async with upstream.stream(WATCH, credentials) as stream:
        send_nowait(stream, pb.WatchRequest(create_request=request).SerializeToString())
        response = decoded(pb.WatchResponse, await stream.receive() or b"")
    if not response.created:
        raise Stopped
    refusal = (response.cancel_reason or WatchCanceled.text) if response.canceled else ""
    return Verdict(response.header, refusal, 0 < start <= response.header.revision)
