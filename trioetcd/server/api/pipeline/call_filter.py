"""Rejects calls that a member must not serve.

These are calls that require a leader while there is none, most calls on a learner, and all calls on
a removed member.

Source: etcd server/etcdserver/api/v3rpc/interceptor.go, util.go (isRPCSupportedForLearner).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import trio

from trioetcd.actors.cluster.membership import Membership
from trioetcd.actors.raft.status import RaftStatus
from trioetcd.server.api.pipeline.permissions import Permissions
from trioetcd.server.api.pipeline.request_parser import parse_flat
from trioetcd.wire.errors import EtcdError, NoLeader, NotSupportedForLearner
from trioetcd.wire.grpc.metadata import Metadata
from trioetcd.wire.grpc.server.service import Registry, ServerStream, UnaryCall
from trioetcd.wire.pb import etcdserverpb

REQUIRES_LEADER = "hasleader"  # metadata; its value must be `true`
TIMEOUTS_WITHOUT_LEADER = 3  # election timeouts; streams that require a leader then close; etcd's
_STATUS = "/etcdserverpb.Maintenance/Status"
_SNAPSHOT = "/etcdserverpb.Maintenance/Snapshot"
_RANGE = "/etcdserverpb.KV/Range"
_HEALTH = "/grpc.health.v1.Health/"


class CallFilter:
    """Decides whether this member may serve a call, from its role in the cluster."""

    def __init__(self, status: RaftStatus, membership: Membership, election_timeout: float) -> None:
        self._status = status
        self._membership = membership
        self._election_timeout = election_timeout
        self._streams: dict[trio.CancelScope, None] = {}  # streams that require a leader
        self._has_streams = trio.Event()

    @property
    def is_open(self) -> bool:
        """Whether all calls may pass: there is a leader, and this member votes."""
        me = self._membership.members.get(self._status.node_id)
        return self._status.leader != 0 and me is not None and not me.is_learner

    def _is_learner(self) -> bool:
        """Raises EtcdError if this member serves no calls at all.

        A removed member would otherwise leave its clients waiting for a response.
        """
        me = self._membership.members.get(self._status.node_id)
        if me is None and self._membership.is_removed(self._status.node_id):
            raise NoLeader
        return me is not None and me.is_learner

    def check(self, call: UnaryCall) -> None:
        """Raises EtcdError."""
        if self._is_learner() and not _is_served_by_learners(call):
            raise NotSupportedForLearner
        if not self._status.leader and wants_leader(call.context.metadata):
            raise NoLeader

    def unary(
        self, handler: Callable[[UnaryCall], Awaitable[bytes]]
    ) -> Callable[[UnaryCall], Awaitable[bytes]]:
        async def checked(call: UnaryCall) -> bytes:
            if not self.is_open:
                self.check(call)
            return await handler(call)

        return checked

    def stream(
        self, handler: Callable[[ServerStream], Awaitable[None]]
    ) -> Callable[[ServerStream], Awaitable[None]]:
        async def checked(stream: ServerStream) -> None:
            if self._is_learner() and stream.context.path != _SNAPSHOT:
                raise NotSupportedForLearner
            if not wants_leader(stream.context.metadata):
                await handler(stream)
                return
            if not self._status.leader:
                raise NoLeader
            with trio.CancelScope() as scope:
                self._streams[scope] = None
                self._has_streams.set()
                try:
                    await handler(stream)
                finally:
                    del self._streams[scope]
            if scope.cancelled_caught:
                raise NoLeader

        return checked

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Close streams that require a leader after TIMEOUTS_WITHOUT_LEADER without one."""
        task_status.started()
        without = 0
        while True:
            if not self._streams:
                without, self._has_streams = 0, trio.Event()
                await self._has_streams.wait()
            await trio.sleep(self._election_timeout)
            without = 0 if self._status.leader else without + 1
            if without >= TIMEOUTS_WITHOUT_LEADER:
                for scope in self._streams:
                    scope.cancel()


class FilteredRegistry(Registry):
    """A registry whose methods pass the filter and their permission rule first.

    Batch handlers check both themselves, once for a whole batch.
    """

    def __init__(self, gate: CallFilter, permissions: Permissions) -> None:
        super().__init__()
        self._gate = gate
        self._permissions = permissions

    def unary(self, path: str, handler: Callable[[UnaryCall], Awaitable[bytes]]) -> None:
        allowed = self._permissions.unary(path, handler)
        super().unary(path, allowed if path.startswith(_HEALTH) else self._gate.unary(allowed))

    def stream(
        self,
        path: str,
        handler: Callable[[ServerStream], Awaitable[None]],
        kind: str,
        *,
        long_lived: bool = False,
        answers_each_message: bool = False,
    ) -> None:
        allowed = self._permissions.stream(path, handler)
        gated = allowed if path.startswith(_HEALTH) else self._gate.stream(allowed)
        super().stream(
            path, gated, kind, long_lived=long_lived, answers_each_message=answers_each_message
        )


def wants_leader(metadata: Metadata) -> bool:
    return metadata.get(REQUIRES_LEADER, ())[:1] == (b"true",)


def _is_served_by_learners(call: UnaryCall) -> bool:
    path = call.context.path
    if path != _RANGE:
        return path == _STATUS
    try:
        return parse_flat(etcdserverpb.RangeRequest, call).serializable
    except EtcdError:
        return False
