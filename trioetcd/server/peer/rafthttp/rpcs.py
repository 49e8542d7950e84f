"""Translates RPCs between trioetcd members into etcd's HTTP requests.

Source: etcd server/etcdserver/api/etcdhttp/peer.go; lease/leasehttp/http.go; corrupt.go.
"""

from __future__ import annotations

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
from trioetcd.server.peer.rafthttp.client import BROKEN, Answer, Caller, Dialler
from trioetcd.wire.errors import (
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
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.net.network import BadURL
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.pb.varint import decode, encode

DEFAULT_SECONDS = 5.0


@dataclass(frozen=True)
class EtcdRPCs:
    """`Asked` of a member at the URL that `url` says."""

    dialler: Dialler
    caller: Caller
    url: Callable[[], str]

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
        with trio.move_on_after(timeout or DEFAULT_SECONDS):
            try:
                return await translations[path](request)
            except (*BROKEN, BadURL) as error:
                raise Unavailable(str(error) or repr(error), maybe_sent=True) from error
            except (ValueError, KeyError) as error:
                raise Refused(Status.INTERNAL, f"the peer's answer: {error!r}") from error
        raise TimedOut(maybe_sent=True)

    async def _ask(
        self, method: str, path: str, body: bytes = b"", kind: bytes = b"application/protobuf"
    ) -> Answer:
        headers = ((b"content-type", kind), *self.caller.cluster)
        return await self.dialler.ask(self.url(), method, path, body, headers)

    async def _version(self, request: bytes) -> bytes:
        answer = await self._ask("GET", "/version")
        return str(json.loads(answer.body)["etcdserver"]).encode()

    async def _hash_kv(self, request: bytes) -> bytes:
        revision = etcdserverpb.HashKVRequest.FromString(request).revision
        body = json.dumps({"revision": revision}).encode()
        answer = await self._ask("GET", "/members/hashkv", body, b"application/json")
        if answer.status != 200:
            raise Refused(Status.FAILED_PRECONDITION, _words(answer))
        found = json.loads(answer.body)
        at = found["header"].get("revision", 0)
        return etcdserverpb.HashKVResponse(
            header=etcdserverpb.ResponseHeader(revision=at),
            hash=found.get("hash", 0),
            compact_revision=found.get("compact_revision", 0),
            hash_revision=found.get("hash_revision", revision or at),
        ).SerializeToString()

    async def _renew(self, request: bytes) -> bytes:
        answer = await self._ask("POST", "/leases", request)
        _check_lease(answer)
        return answer.body

    async def _time_to_live(self, request: bytes) -> bytes:
        answer = await self._ask("POST", "/leases/internal", as_first_field(request))
        _check_lease(answer)
        return first_field(answer.body)

    async def _promote(self, request: bytes, token: bytes | None) -> bytes:
        path = f"/members/promote/{int(request, 16)}"
        headers = ((b"authorization", token),) if token else ()
        answer = await self.dialler.ask(self.url(), "POST", path, headers=headers)
        if answer.status != 200:
            raise _promotion_refusal(answer)
        return b""


def as_first_field(message: bytes) -> bytes:
    """A leasepb.LeaseInternalRequest, or Response, around its only field."""
    return b"\x0a" + encode(len(message)) + message


def first_field(message: bytes) -> bytes:
    """The inverse.  Raises ValueError."""
    if message[:1] != b"\x0a":
        raise ValueError("not a message with a message in it")
    size, at = decode(message, 1)
    return message[at : at + size]


def _check_lease(answer: Answer) -> None:
    if answer.status == 404:
        raise LeaseNotFound
    if answer.status != 200:
        raise NotPrimaryLessor


def _promotion_refusal(answer: Answer) -> EtcdError:
    words = _words(answer)
    if answer.status == 404:
        return MemberNotFound()
    if "in sync with leader" in words:
        return LearnerNotReady()
    if "learner member" in words:
        return MemberNotLearner()
    return NotLeader()  # or the user lacks the permission: etcd says only "Internal Server Error"


def _words(answer: Answer) -> str:
    return answer.body.decode("utf-8", "replace").strip()


# Asks an etcd member for the members of its cluster.
#
# Source: etcd server/etcdserver/cluster_util.go (getClusterFromRemotePeers).


async def ask_etcd_members(
    dialler: Dialler,
    url: str,
    timeout: float,  # noqa: ASYNC109
) -> etcdserverpb.MemberListResponse | None:
    """Return None if it does not answer in time."""
    with trio.move_on_after(timeout):
        try:
            answer = await dialler.ask(url, "GET", "/members")
            cluster_id = int(answer.headers[b"x-etcd-cluster-id"], 16)
            members = [
                Member.from_json(json.dumps(one).encode()) for one in json.loads(answer.body)
            ]
        except (*BROKEN, BadURL, ValueError, KeyError, TypeError):
            return None
        return etcdserverpb.MemberListResponse(
            header=etcdserverpb.ResponseHeader(cluster_id=cluster_id),
            members=[member.to_message() for member in members],
        )
    return None
