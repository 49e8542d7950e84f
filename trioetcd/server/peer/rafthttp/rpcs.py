"""Translates RPCs between trioetcd members into etcd's HTTP requests.

Source: etcd server/etcdserver/api/etcdhttp/peer.go; lease/leasehttp/http.go; corrupt.go.
"""

import json
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial

import trio

from trioetcd.actors.cluster.member import Member
from trioetcd.server.peer.protocol import (
    HASH_KV,
    LEASE_RENEW,
    LEASE_TIME_TO_LIVE,
    PROMOTE,
    TOKEN,
    VERSION,
)
from trioetcd.server.peer.rafthttp.client import BROKEN, FORMAT_HEADER, Caller, Dialer
from trioetcd.wire.errors import (
    BadURL,
    EtcdError,
    LearnerNotReady,
    LeaseNotFound,
    MemberNotFound,
    MemberNotLearner,
    NotLeader,
    NotPrimaryLessor,
    Refused,
    Status,
)
from trioetcd.wire.grpc.client.errors import TimedOut, Unavailable
from trioetcd.wire.http1.client import Response
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.pb.varint import decode, encode
from trioetcd.wire.support.json_values import expecting, int64, string, uint64


@dataclass(frozen=True)
class EtcdRPCs:
    """`MemberRPCs` for an etcd member."""

    dialer: Dialer
    caller: Caller
    url: Callable[[], str]  # returns the member's current URL
    default_timeout: float  # seconds

    async def unary(
        self,
        path: str,
        request: bytes,
        *,
        metadata: Headers = (),
        timeout: float | None = None,  # noqa: ASYNC109
    ) -> bytes:
        """Raises EtcdError."""
        translations: dict[str, Callable[[bytes], Awaitable[bytes]]] = {
            VERSION: self._version,
            HASH_KV: self._hash_kv,
            LEASE_RENEW: self._renew,
            LEASE_TIME_TO_LIVE: self._time_to_live,
            PROMOTE: partial(self._promote, token=dict(metadata).get(TOKEN)),
        }
        with trio.move_on_after(timeout or self.default_timeout):
            try:
                return await translations[path](request)
            except (*BROKEN, BadURL) as error:
                raise Unavailable(str(error) or repr(error), maybe_sent=True) from error
            except (ValueError, KeyError) as error:
                raise Refused(Status.INTERNAL, f"the peer's response: {error!r}") from error
        raise TimedOut(maybe_sent=True)

    async def _request(
        self, method: str, path: str, body: bytes = b"", kind: bytes = b"application/protobuf"
    ) -> Response:
        headers = ((b"content-type", kind), *self.caller.cluster)
        return await self.dialer.request(self.url(), method, path, body, headers)

    async def _version(self, request: bytes) -> bytes:
        response = await self._request("GET", "/version")
        with expecting("a version"):
            return string(json.loads(response.body)["etcdserver"]).encode()

    async def _hash_kv(self, request: bytes) -> bytes:
        revision = etcdserverpb.HashKVRequest.FromString(request).revision
        body = json.dumps({"revision": revision}).encode()
        response = await self._request("GET", "/members/hashkv", body, b"application/json")
        if response.status != 200:
            raise Refused(Status.FAILED_PRECONDITION, _text(response))
        with expecting("a hash"):
            found = json.loads(response.body)
            at = int64(found["header"].get("revision", 0))
            return etcdserverpb.HashKVResponse(
                header=etcdserverpb.ResponseHeader(revision=at),
                hash=uint64(found.get("hash", 0)),
                compact_revision=int64(found.get("compact_revision", 0)),
                hash_revision=int64(found.get("hash_revision", revision or at)),
            ).SerializeToString()

    async def _renew(self, request: bytes) -> bytes:
        response = await self._request("POST", "/leases", request)
        _check_lease(response)
        return response.body

    async def _time_to_live(self, request: bytes) -> bytes:
        response = await self._request("POST", "/leases/internal", as_first_field(request))
        _check_lease(response)
        return first_field(response.body)

    async def _promote(self, request: bytes, token: bytes | None) -> bytes:
        path = f"/members/promote/{int(request, 16)}"
        headers = ((b"authorization", token),) if token else ()
        response = await self.dialer.request(self.url(), "POST", path, headers=headers)
        if response.status != 200:
            raise _promotion_refusal(response)
        return b""


def as_first_field(message: bytes) -> bytes:
    """Wrap a message in a leasepb.LeaseInternalRequest or LeaseInternalResponse."""
    return b"\x0a" + encode(len(message)) + message


def first_field(message: bytes) -> bytes:
    """Unwrap what `as_first_field` has wrapped.  Raises ValueError."""
    if message[:1] != b"\x0a":
        raise ValueError("field 1 is missing")
    size, at = decode(message, 1)
    return message[at : at + size]


def _check_lease(response: Response) -> None:
    if response.status == 404:
        raise LeaseNotFound
    if response.status != 200:
        raise NotPrimaryLessor


def _promotion_refusal(response: Response) -> EtcdError:
    text = _text(response)
    if response.status == 404:
        return MemberNotFound()
    if "in sync with leader" in text:
        return LearnerNotReady()
    if "learner member" in text:
        return MemberNotLearner()
    return NotLeader()  # or the user lacks the permission: etcd says only "Internal Server Error"


def _text(response: Response) -> str:
    return response.body.decode("utf-8", "replace").strip()


async def ask_etcd_members(
    dialer: Dialer,
    url: str,
    timeout: float,  # noqa: ASYNC109
) -> etcdserverpb.MemberListResponse | None:
    """Request `GET /members` of an etcd member; None if there is no valid response in time.

    A trioetcd member serves that list, too, but without the fields that its peers decide by.  So
    the member has to show that it runs etcd: a failed gRPC call may only mean that it was starting.
    """
    with trio.move_on_after(timeout):
        try:
            probed = await dialer.request(url, "GET", "/raft/probing")
            if probed.status != 200 or FORMAT_HEADER in probed.headers:
                return None
            response = await dialer.request(url, "GET", "/members")
            with expecting("a member list"):
                cluster_id = uint64(int(response.headers[b"x-etcd-cluster-id"], 16))
                members = list(map(Member.from_fields, json.loads(response.body)))
        except (*BROKEN, BadURL, ValueError):
            return None
        return etcdserverpb.MemberListResponse(
            header=etcdserverpb.ResponseHeader(cluster_id=cluster_id),
            members=[member.to_message() for member in members],
        )
    return None
