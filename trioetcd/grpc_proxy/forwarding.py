"""Forwards the calls that the proxy does not share, each as one call on the cluster.

Without a namespace, requests and responses pass as the bytes that they are.  Nothing is cached.
"""

import math
from collections.abc import Iterator
from functools import partial
from typing import TYPE_CHECKING, Any

import trio
from google.protobuf.message import DecodeError

from trioetcd.client.transport.endpoints import decoded
from trioetcd.client.transport.namespace import remove_prefix, with_prefix
from trioetcd.client.transport.remedies import READS
from trioetcd.grpc_proxy.metadata import forwarded
from trioetcd.grpc_proxy.upstream import Upstream, send
from trioetcd.server.api.pipeline.response_sizes import returns, size_of
from trioetcd.wire.back_pressure.backlog import LIST_BYTES, VALUE_BYTES
from trioetcd.wire.errors import DeadlineExceeded, EtcdError, Refused, Status
from trioetcd.wire.grpc.client.calls import ClientStreamingCall
from trioetcd.wire.grpc.client.errors import CallReset, UnansweredNotGRPC
from trioetcd.wire.grpc.health_probe import is_probe
from trioetcd.wire.grpc.server.handlers import wait_for_admission
from trioetcd.wire.grpc.server.service import Method, ServerStream, UnaryCall
from trioetcd.wire.pb import etcdserverpb as pb
from trioetcd.wire.pb.pool import POOL, find
from trioetcd.wire.support.tasks import background_tasks

if TYPE_CHECKING:
    from google.protobuf.message import Message

SERVICES = (
    *(f"etcdserverpb.{name}" for name in ("KV", "Lease", "Cluster", "Maintenance", "Auth")),
    "v3lockpb.Lock",
    "v3electionpb.Election",
    "quotapb.Quotas",
    "learnerpb.Learners",
    "monitorpb.Monitor",
    "grpc.health.v1.Health",
    "grpc.reflection.v1.ServerReflection",
    "grpc.reflection.v1alpha.ServerReflection",  # has the messages of v1
)
_DOWNLOADS = {"Snapshot", "RangeStream"}
_SIZED_BY_REQUEST = {"Range", "Put", "DeleteRange", "Txn", "LeaseTimeToLive", "LeaseLeases"}


class Requests:
    """Prepares clients' requests for the cluster: adds the namespace, and limits their size."""

    def __init__(self, namespace: bytes, max_bytes: int) -> None:
        self.namespace = namespace
        self._max_bytes = max_bytes

    def prepare(self, path: str, request: bytes) -> bytes:
        """Raises Refused with grpc-go's message if it is too large, or DecodeError."""
        request = with_prefix(self.namespace, path, request)
        if len(request) > self._max_bytes:
            text = f"trying to send message larger than max ({len(request)} vs. {self._max_bytes})"
            raise Refused(Status.RESOURCE_EXHAUSTED, text)
        return request


def forwarded_methods(upstream: Upstream, requests: Requests) -> Iterator[Method]:
    """A `Method` for each method of SERVICES."""
    for service in SERVICES:
        for descriptor in POOL.FindServiceByName(service.replace("v1alpha", "v1")).methods:
            path = f"/{service}/{descriptor.name}"
            forwarder = Forwarder(path, descriptor, upstream, requests)
            if descriptor.server_streaming:
                yield Method(
                    path,
                    stream=forwarder.stream,
                    kind="bidi_stream" if descriptor.client_streaming else "server_stream",
                    returns=returns(path),
                    long_lived=descriptor.name not in _DOWNLOADS,
                )
            else:
                yield Method(path, unary=forwarder.unary, returns=returns(path))


class Forwarder:
    """The handler of one method."""

    def __init__(self, path: str, descriptor: Any, upstream: Upstream, requests: Requests) -> None:
        self._path = path
        self._name = descriptor.name
        self._request_kind = find(*descriptor.input_type.full_name.rsplit(".", 1))
        self._response_kind = find(*descriptor.output_type.full_name.rsplit(".", 1))
        self._upstream = upstream
        self._requests = requests

    async def unary(self, call: UnaryCall) -> bytes:
        if (
            is_probe(self._path, call.payload, call.context.metadata)
            and self._upstream.is_congested
        ):
            return b""  # the client cannot see the transfer, and would take the proxy for stalled
        if self._name in _SIZED_BY_REQUEST and (size := self._reservation(call.payload)):
            await wait_for_admission(partial(call.admit, size))
        request = self._requests.prepare(self._path, call.payload)
        metadata, is_write = forwarded(call.context), self._name not in READS
        with trio.move_on_at(call.deadline or math.inf):
            try:
                response = await self._upstream.call(self._path, request, metadata, is_write)
            except EtcdError as error:
                raise as_sent(error) from None
            return self._without_namespace(response)
        raise DeadlineExceeded

    def _reservation(self, request: bytes) -> int:
        try:
            return _response_bytes(self._request_kind.FromString(request))
        except DecodeError:  # the member's parser decides whether it is malformed
            return LIST_BYTES

    async def stream(self, client: ServerStream) -> None:
        upstream, context = self._upstream, client.context
        open_stream = upstream.download if self._name in _DOWNLOADS else upstream.stream
        with trio.move_on_after(context.timeout or math.inf):
            try:
                async with (
                    open_stream(self._path, forwarded(context)) as member,
                    background_tasks(partial(self._send_requests, client, member)),
                ):
                    async for response in member:
                        await client.send(self._without_namespace(response))
            except EtcdError as error:
                raise as_sent(error) from None
            return
        raise DeadlineExceeded

    async def _send_requests(self, client: ServerStream, member: ClientStreamingCall) -> None:
        while (request := await client.receive()) is not None:
            await send(member, self._requests.prepare(self._path, request))
        member.done_sending()

    def _without_namespace(self, response: bytes) -> bytes:
        if not self._requests.namespace:
            return response
        message: Message = decoded(self._response_kind, response)
        remove_prefix(self._requests.namespace, message)
        return message.SerializeToString()


def _response_bytes(request: Message) -> int:
    """The bytes that a call reserves for its response; see docs/internals/back-pressure.md."""
    match request:
        case pb.RangeRequest() if not request.range_end or request.count_only:
            return VALUE_BYTES
        case pb.PutRequest() | pb.DeleteRangeRequest() if not request.prev_kv:
            return 0
        case pb.RangeRequest() if request.limit > 0:
            return size_of(request.limit)
        case pb.PutRequest() | pb.DeleteRangeRequest(range_end=b""):
            return VALUE_BYTES
        case pb.TxnRequest():
            operations = (*request.success, *request.failure)
            sizes = (_response_bytes(inner) for one in operations for _, inner in one.ListFields())
            return min(sum(sizes), LIST_BYTES)
        case pb.LeaseTimeToLiveRequest(keys=False):
            return 0
    return LIST_BYTES


def as_sent(error: EtcdError) -> EtcdError:
    """A member's error with the status and text that it has sent; see `from_status`.

    A reset or an HTTP error has no status of a member, and must not look like a refusal.
    """
    if isinstance(error, CallReset | UnansweredNotGRPC):
        return Refused(Status.UNAVAILABLE, error.text)
    return error.__cause__ if isinstance(error.__cause__, Refused) else error
