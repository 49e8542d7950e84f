"""HTTP handlers for etcd members at the peer port.

Source: etcd server/etcdserver/api/rafthttp/http.go, stream.go; api/etcdhttp/peer.go.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Protocol

import trio

from trioetcd.actors.cluster.formats import FORMAT, Formats
from trioetcd.actors.cluster.membership import Membership
from trioetcd.actors.cluster.versions import parse_version
from trioetcd.actors.raft.types import Message, NodeID
from trioetcd.server.peer.protocol import HASH_KV, LEASE_RENEW, LEASE_TIME_TO_LIVE, PROMOTE
from trioetcd.server.peer.rafthttp.http_client import FORMAT_HEADER, LEAST_VERSION
from trioetcd.server.peer.rafthttp.link import EtcdLink
from trioetcd.server.peer.rafthttp.messages import NotUnderstood, from_etcd, parse
from trioetcd.server.peer.rafthttp.rpc_translation import as_first_field, first_field
from trioetcd.server.peer.rafthttp.snapshot_receiver import SnapshotFiles, SnapshotUnusable
from trioetcd.server.peer.rafthttp.streams import APPENDS, MESSAGE
from trioetcd.server.peer.server import Question
from trioetcd.wire.errors import EtcdError, LeaseNotFound, MemberNotFound
from trioetcd.wire.http import BodySender, HTTPHandler, HTTPRequest, HTTPResponse
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.log import Log

if TYPE_CHECKING:
    from trioetcd.server.peer.links import Links

_TEXT = (b"content-type", b"text/plain; charset=utf-8")
_JSON = (b"content-type", b"application/json")
_PROTOBUF = (b"content-type", b"application/protobuf")
_STREAM = "/raft/stream/"
_PROMOTE = "/members/promote/"
_MINE = (FORMAT_HEADER, b"%d" % FORMAT)


class Raft(Protocol):
    def step(self, messages: tuple[Message, ...]) -> bool:
        """Never waits; False if any was dropped."""
        ...


class _Refused(Exception):
    def __init__(self, status: int, words: str, *, as_json: bool = False) -> None:
        body = json.dumps({"message": words}) if as_json else words
        headers = [_JSON if as_json else _TEXT, _MINE]
        self.response = HTTPResponse(status, body.encode() + b"\n", headers)


class EtcdPages:
    def __init__(
        self,
        own: NodeID,
        membership: Membership,
        raft: Raft,
        links: Links,
        formats: Formats,
        snapshots: SnapshotFiles,
        questions: Mapping[str, Question],
        others: HTTPHandler,
        unix_seconds: Callable[[], float],
        log: Log,
    ) -> None:
        """`questions` are the RPCs of trioetcd members; `others` handles all other paths."""
        self._own = own
        self._membership = membership
        self._raft = raft
        self._links = links
        self._formats = formats
        self._snapshots = snapshots
        self._questions = questions
        self._others = others
        self._unix_seconds = unix_seconds
        self._log = log
        self._is_receiving = False
        self._pages: dict[str, Callable[[HTTPRequest], Awaitable[HTTPResponse]]] = {
            "/raft": self._message,
            "/raft/probing": self._probing,
            "/leases": self._renew,
            "/leases/internal": self._time_to_live,
            "/members/hashkv": self._hash_kv,
            "/downgrade/enabled": self._downgrade,
        }

    async def handle(self, request: HTTPRequest) -> HTTPResponse:
        path = request.path
        try:
            if path.startswith(_STREAM):
                response = self._stream(request, path.removeprefix(_STREAM))
            elif path.startswith(_PROMOTE):
                response = await self._promote(path.removeprefix(_PROMOTE))
            else:
                response = await self._pages.get(path, self._others)(request)
        except _Refused as refusal:
            response = refusal.response
        response.add_headers([(b"x-etcd-cluster-id", b"%x" % self._membership.cluster_id)])
        return response

    # -- Raft

    def _admit(self, request: HTTPRequest) -> NodeID:
        """Check the identity headers and return the sender's id.  Raises _Refused."""
        headers = dict(request.headers)
        try:
            sender = int(headers.get(b"x-server-from", b""), 16)
        except ValueError:
            raise _Refused(400, "invalid X-Server-From") from None
        if FORMAT_HEADER in headers:  # a trioetcd member that takes this one for an etcd member
            self._links.note_kind(sender, is_etcd=False)
            raise _Refused(421, "this member speaks gRPC with trioetcd's members")
        release = headers.get(b"x-server-version", b"2.0.0").decode("ascii", "replace")
        least = headers.get(b"x-min-cluster-version", b"2.0.0").decode("ascii", "replace")
        if not self._is_compatible(release, least):
            self._log.warning(
                "request sent was ignored due to incompatible version",
                remote_peer_id=f"{sender:x}",
                remote_peer_server_version=release,
                local_member_server_version=self._membership.own_release,
            )
            raise _Refused(412, "incompatible version")
        if headers.get(b"x-etcd-cluster-id") != b"%x" % self._membership.cluster_id:
            raise _Refused(412, "cluster ID mismatch")
        return sender

    def _is_compatible(self, release: str, least: str) -> bool:
        try:
            own = parse_version(self._membership.own_release)[:2]
            return (
                parse_version(release)[:2] >= parse_version(LEAST_VERSION)[:2]
                and parse_version(least)[:2] <= own
            )
        except ValueError:
            return False

    def _meet(self, sender: NodeID, request: HTTPRequest) -> None:
        """Note that the sender is an etcd member, so that its link uses rafthttp."""
        urls = (request.header(b"x-peerurls") or b"").decode("ascii", "replace")
        self._links.note_kind(sender, is_etcd=True)
        self._links.meet(sender, tuple(filter(None, urls.split(","))))
        self._formats.note(sender, FORMAT)  # etcd can store names of any length

    def _stream(self, request: HTTPRequest, rest: str) -> HTTPResponse:
        if request.method != "GET":
            raise _Refused(405, "Method Not Allowed")
        sender = self._admit(request)
        kind = rest.partition("/")[0]
        if kind not in (MESSAGE, APPENDS):
            raise _Refused(404, "invalid path")
        if self._membership.is_removed(sender):
            raise _Refused(410, "removed member")
        if request.header(b"x-raft-to") != b"%x" % self._own:
            raise _Refused(412, "to field mismatch")
        self._meet(sender, request)
        link = self._links.link(sender)
        if not isinstance(link, EtcdLink):  # the link is being made; the caller tries again
            raise _Refused(404, "error sender not found")
        version = (b"x-server-version", self._membership.own_release.encode())

        async def play(way: BodySender) -> None:
            await way.begin(200, [version, _MINE])
            await link.attach(kind, way)

        return HTTPResponse(stream_body=play, long_lived=True)

    async def _message(self, request: HTTPRequest) -> HTTPResponse:
        self._admit_to_raft(request)
        try:
            message = from_etcd(parse(request.body))
        except NotUnderstood as error:
            raise _Refused(400, str(error)) from error
        self._step(message)
        return HTTPResponse(204)

    def _admit_to_raft(self, request: HTTPRequest) -> None:
        if request.method != "POST":
            raise _Refused(405, "Method Not Allowed")
        sender = self._admit(request)
        if self._membership.is_removed(sender):
            raise _Refused(403, "cannot process message from removed member", as_json=True)
        self._meet(sender, request)

    def _step(self, message: Message) -> None:
        if message.to != self._own:
            raise _Refused(403, "cannot process message to mismatch member", as_json=True)
        if not self._raft.step((message,)):
            raise _Refused(500, "raft does not take the message now")

    async def upload(self, request: HTTPRequest, body: AsyncIterator[bytes]) -> HTTPResponse:
        """Receive a snapshot.  Raft gets the message once the database is complete and durable."""
        try:
            self._admit_to_raft(request)
            if self._is_receiving:
                raise _Refused(503, "another snapshot is being received")
            self._is_receiving = True
            try:
                await self._receive(body, (request.header(b"x-server-from") or b"").decode())
            finally:
                self._is_receiving = False
        except _Refused as refusal:
            return refusal.response
        return HTTPResponse(204)

    async def _receive(self, body: AsyncIterator[bytes], sender: str) -> None:
        self._log.info("receiving database snapshot", remote_snapshot_sender_id=sender)
        began = trio.current_time()
        try:
            message = await self._snapshots.take(body)
        except (SnapshotUnusable, OSError) as error:
            self._log.error("failed to save incoming database snapshot", error=str(error))
            raise _Refused(500, str(error)) from error
        assert message.snapshot is not None
        self._log.info(
            "received and saved database snapshot",
            remote_snapshot_sender_id=sender,
            incoming_snapshot_index=message.snapshot.metadata.index,
            took=f"{trio.current_time() - began:.3f}s",
        )
        self._step(message)

    # -- Questions

    async def _probing(self, request: HTTPRequest) -> HTTPResponse:
        now = datetime.fromtimestamp(self._unix_seconds(), UTC).isoformat().replace("+00:00", "Z")
        return HTTPResponse(200, json.dumps({"OK": True, "Now": now}).encode(), [_JSON, _MINE])

    async def _renew(self, request: HTTPRequest) -> HTTPResponse:
        answer = await self._lease(LEASE_RENEW, request.body)
        return HTTPResponse(200, answer, [_PROTOBUF])

    async def _time_to_live(self, request: HTTPRequest) -> HTTPResponse:
        try:
            asked = first_field(request.body)
        except ValueError as error:
            raise _Refused(400, f"error unmarshalling request: {error}") from error
        answer = await self._lease(LEASE_TIME_TO_LIVE, asked)
        response = etcdserverpb.LeaseTimeToLiveResponse.FromString(answer)
        response.header.SetInParent()  # the etcd member fills the header in, and panics without one
        return HTTPResponse(200, as_first_field(response.SerializeToString()), [_PROTOBUF])

    async def _lease(self, path: str, payload: bytes) -> bytes:
        try:
            return await self._questions[path](payload)
        except LeaseNotFound:
            raise _Refused(404, "lease not found") from None
        except EtcdError as error:
            raise _Refused(400, str(error)) from error

    async def _hash_kv(self, request: HTTPRequest) -> HTTPResponse:
        try:
            revision = int(json.loads(request.body).get("revision", 0))
        except (ValueError, AttributeError) as error:
            raise _Refused(400, f"error unmarshalling request: {error}") from error
        asked = etcdserverpb.HashKVRequest(revision=revision).SerializeToString()
        try:
            found = etcdserverpb.HashKVResponse.FromString(await self._questions[HASH_KV](asked))
        except EtcdError as error:
            raise _Refused(400, str(error).removeprefix("etcdserver: ")) from error
        shown = {
            # etcd members omit member_id; an alarm that etcd 3.5.1 raises then names no member.
            "header": {"member_id": self._own, "revision": found.header.revision},
            "hash": found.hash,
            "compact_revision": found.compact_revision,
            "hash_revision": found.hash_revision,
        }
        return HTTPResponse(200, json.dumps(shown).encode(), [_JSON])

    async def _promote(self, member: str) -> HTTPResponse:
        try:
            await self._questions[PROMOTE](b"%x" % int(member))
        except ValueError:
            raise _Refused(400, f"invalid member ID: {member}") from None
        except MemberNotFound as error:
            raise _Refused(404, str(error)) from error
        except EtcdError as error:
            raise _Refused(412, str(error)) from error
        return await self._others(HTTPRequest("GET", "/members"))

    async def _downgrade(self, request: HTTPRequest) -> HTTPResponse:
        is_enabled = bool(self._membership.downgrade_target)
        return HTTPResponse(200, b"true" if is_enabled else b"false", [_TEXT])
