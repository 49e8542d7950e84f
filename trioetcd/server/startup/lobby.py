"""The peer port of a member that has not decided yet how it starts.

It notes which members connect, because they may have a history that no setting names.  A founder
consents to bootstrapping by listing itself as a member that has never started.  An empty list is no
consent: a member that waits to recover its data has one, too.
"""

from __future__ import annotations

from trioetcd.actors.cluster.initial_cluster import initial_members
from trioetcd.actors.cluster.member import cluster_id
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.peer.protocol import MEMBERS, MESSAGES, Introduction
from trioetcd.server.startup.survey import Surveyor
from trioetcd.wire.errors import Refused, Status
from trioetcd.wire.grpc.server.service import Registry, ServerStream, UnaryCall
from trioetcd.wire.pb import etcdserverpb

UNDECIDED = "the member is starting, and looks for its cluster"


class Lobby(Registry):
    """The services of that port."""

    def __init__(self, settings: NodeSettings, surveyor: Surveyor, *, is_empty: bool) -> None:
        super().__init__()
        self._surveyor = surveyor
        self._founders = initial_members(settings.founders, settings.cluster_token)
        self._own = self._founders.get(settings.name) if is_empty and not settings.join else None
        self.unary(MEMBERS, self._list_members)
        self.stream(MESSAGES, self._note_caller, "client_stream")

    def unknown(self, path: str) -> Refused:
        """Members that join may take this one for the voter that it was; they must try another."""
        return Refused(Status.UNAVAILABLE, UNDECIDED)

    async def _list_members(self, call: UnaryCall) -> bytes:
        response = etcdserverpb.MemberListResponse()
        if self._own is not None and self._surveyor.current().finds_no_cluster:
            response.header.cluster_id = cluster_id(one.id for one in self._founders.values())
            response.members.add(ID=self._own.id, peerURLs=self._own.peer_urls)
        return response.SerializeToString()

    async def _note_caller(self, stream: ServerStream) -> None:
        self._surveyor.note_caller(Introduction.of(stream.context.metadata).urls)
        raise Refused(Status.UNAVAILABLE, UNDECIDED)
