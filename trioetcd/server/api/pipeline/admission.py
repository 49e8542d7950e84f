"""Admission: rejects calls that a member must not serve, before they are proposed.

`Gate` rejects calls that require a leader while there is none, most calls on a member that is a
learner, is outvoted or is short of disk space, and all calls on a member that was removed or has a
damaged database.  `StorageQuota` rejects writes that would exceed the backend's quota, for which it
raises the NOSPACE alarm, or fill the disks of a majority.
Source: etcd server/etcdserver/api/v3rpc/{interceptor,util,quota}.go, server/storage/quota.go.
"""

import math
from collections.abc import Awaitable, Callable
from dataclasses import replace

import trio

from trioetcd.actors.apply.alarms import Alarms
from trioetcd.actors.backend.errors import DatabaseDamaged
from trioetcd.actors.cluster.membership import Membership
from trioetcd.actors.kernel import Reply
from trioetcd.actors.mvcc.checks import DEFAULT_QUOTA_BYTES
from trioetcd.actors.raft.status import RaftStatus
from trioetcd.server.api.pipeline.permissions import Permissions
from trioetcd.server.api.pipeline.reopened_streams import ReopenedStreams
from trioetcd.server.api.pipeline.request_parser import parse_flat
from trioetcd.server.api.pipeline.response_sizes import returns
from trioetcd.wire.errors import (
    MEMBER_REFUSALS,
    EtcdError,
    MemberDamaged,
    MemberDiffers,
    MemberDiskFull,
    NoLeader,
    NoSpace,
    NotSupportedForLearner,
    damaged_midway,
)
from trioetcd.wire.grpc.metadata import wants_leader
from trioetcd.wire.grpc.server.service import (
    BatchHandler,
    Context,
    Method,
    Registry,
    ServerStream,
    UnaryCall,
)
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.timing import Histogram

TIMEOUTS_WITHOUT_LEADER = 3  # election timeouts; streams that require a leader then close; etcd's
ENGINE_BYTES = 12 * 4096  # size of an empty LMDB file beyond that of an empty bbolt file
ALARMED_BYTES = 1 << 20  # of writes that are proposed during one NOSPACE alarm
_STATUS = "/etcdserverpb.Maintenance/Status"
_SNAPSHOT = "/etcdserverpb.Maintenance/Snapshot"
_RANGE = "/etcdserverpb.KV/Range"
_MEMBER_LIST = "/etcdserverpb.Cluster/MemberList"
_DEFRAGMENT = "/etcdserverpb.Maintenance/Defragment"
_HEALTH = "/grpc.health.v1.Health/"
# What an operator needs to examine, save and replace a member; the paths begin like this.
_SERVED_WHEN_OUTVOTED = (
    "/etcdserverpb.Maintenance/",
    "/etcdserverpb.Cluster/",
    "/etcdserverpb.Auth/Authenticate",
    "/etcdserverpb.Auth/AuthStatus",
    "/learnerpb.",
    "/monitorpb.",
    "/grpc.reflection.",
)

type Abort = Callable[[EtcdError], None]
"""Ends a stream with an error."""


class Gate:
    """Decides whether this member may serve a call, from its role and its state.

    gRPC's health checks bypass the gate.  Other parts of the member set the reasons to refuse:

        damage        `ClientRefusal`: the data cannot be trusted, or the cluster lacks the
                      protection that the settings ask for.  All calls fail with `refusal`.
        is_outvoted   `ClientRefusal`: only the calls in `_SERVED_WHEN_OUTVOTED` pass.
        is_aside      The monitor: only calls that need no further log entry pass.
        awaits_auth   `RootSetup`: all calls fail, with an error after which clients try again.
        is_removed    `RunningNode`: likewise.

    The first three are what `is_refusing` means.  A change of one of them sets and replaces the
    event `refusal_changed`, so a task has to look the event up again for each wait.
    """

    def __init__(
        self,
        status: RaftStatus,
        membership: Membership,
        election_timeout: float,
        suspect_damage: Callable[[], None],
    ) -> None:
        self.damage = ""  # the reason for refusing all calls; empty if there is none
        self.refusal = MemberDamaged  # the error for that
        self.is_removed = False  # also if only another member has said so
        self.is_aside = False  # it applies no entries, for lack of disk space
        self.is_outvoted = False  # a majority of the voters has other keys
        self.awaits_auth = False  # its cluster may be new, and has yet to enable authentication
        self.refusal_changed = trio.Event()
        self._suspect_damage = suspect_damage
        self._status = status
        self._membership = membership
        self._election_timeout = election_timeout
        self._leader_streams: dict[Abort, None] = {}  # streams that require a leader
        self._other_streams: dict[Abort, None] = {}
        self._has_leader_streams = trio.Event()
        self._reopened = ReopenedStreams(TIMEOUTS_WITHOUT_LEADER * election_timeout)

    @property
    def is_open(self) -> bool:
        """Whether all calls may pass: there is a leader, and this member serves and is healthy."""
        me = self._membership.members.get(self._status.node_id)
        serves = me is not None and me.serves_clients and not self.is_removed
        return self._status.leader != 0 and serves and not (self.is_refusing or self.awaits_auth)

    @property
    def is_refusing(self) -> bool:
        """Whether clients have to go to other members, because of its data or a full disk."""
        return bool(self.damage) or self.is_aside or self.is_outvoted

    def set_damage(self, damage: str, error: type[MemberDamaged] = MemberDamaged) -> None:
        """Refuse all calls with `error` for this reason; an empty one ends that.

        `ClientRefusal` decides on the reason.
        """
        if (damage, error) != (self.damage, self.refusal):
            self.damage, self.refusal = damage, error
            self._announce_change()

    def update_aside(self, is_aside: bool) -> None:
        self.is_aside = is_aside
        self._announce_change()
        if is_aside:
            self.close_streams(MemberDiskFull)

    def update_outvoted(self, is_outvoted: bool) -> None:
        if is_outvoted != self.is_outvoted:
            self.is_outvoted = is_outvoted
            self._announce_change()
            if is_outvoted:
                self.close_streams(MemberDiffers)

    def _announce_change(self) -> None:
        self.refusal_changed.set()
        self.refusal_changed = trio.Event()

    async def until_undamaged(self) -> None:
        while self.damage:
            await self.refusal_changed.wait()

    def close_streams(self, reason: type[EtcdError]) -> None:
        """Abort all streams."""
        for abort in [*self._leader_streams, *self._other_streams]:
            abort(reason())

    def unreadable_row(self) -> EtcdError:
        """Have the database checked, and return the error for the call that has met the row."""
        self._suspect_damage()
        return MemberDamaged()

    def _is_learner_or_raise(self, path: str) -> bool:
        """Whether this member is a learner that is no replica, and so serves only a few methods.

        Raises:
            EtcdError: it does not serve the method in any role.  A removed member would otherwise
                leave its clients waiting for a response.
        """
        if self.damage:
            raise self.refusal
        if self.is_outvoted and not path.startswith(_SERVED_WHEN_OUTVOTED):
            raise MemberDiffers
        if self.awaits_auth:
            raise MemberDiskFull if self.is_aside else NoLeader
        me = self._membership.members.get(self._status.node_id)
        if self.is_removed or (me is None and self._membership.is_removed(self._status.node_id)):
            raise NoLeader
        return me is not None and not me.serves_clients

    def check(self, call: UnaryCall) -> None:
        """Raises EtcdError."""
        if self._is_learner_or_raise(call.context.path) and not _is_served_by_learners(call):
            raise NotSupportedForLearner
        if self.is_aside and not _is_served_aside(call):
            raise MemberDiskFull
        if not self._status.leader and wants_leader(call.context.metadata):
            raise NoLeader

    def _check_stream(self, context: Context) -> None:
        """Raises EtcdError."""
        if self._is_learner_or_raise(context.path) and context.path != _SNAPSHOT:
            raise NotSupportedForLearner
        if self.is_aside and context.path != _SNAPSHOT:
            raise MemberDiskFull
        if wants_leader(context.metadata) and not self._status.leader:
            raise NoLeader

    def unary(
        self, handler: Callable[[UnaryCall], Awaitable[bytes]]
    ) -> Callable[[UnaryCall], Awaitable[bytes]]:
        async def checked(call: UnaryCall) -> bytes:
            if not self.is_open:
                self.check(call)
            try:
                return await handler(call)
            except DatabaseDamaged as error:
                raise self.unreadable_row() from error

        return checked

    def stream(
        self, handler: Callable[[ServerStream], Awaitable[None]]
    ) -> Callable[[ServerStream], Awaitable[None]]:
        async def checked(stream: ServerStream) -> None:
            try:
                self._check_stream(stream.context)
            except MEMBER_REFUSALS as refusal:
                raise await self._reopened.error_for(stream, refusal) from None
            scope, errors = trio.CancelScope(), []

            def abort(error: EtcdError) -> None:
                errors.append(error)
                scope.cancel()

            self.track(stream.context, abort)
            try:
                with scope:
                    await handler(stream)
            except DatabaseDamaged as error:
                raise self.unreadable_row() from error
            finally:
                self.release(abort)
            if scope.cancelled_caught:
                raise errors[0]

        return checked

    def track(self, context: Context, abort: Abort) -> None:
        """Until `release`, abort a stream on damage, or when a leader that it requires is gone."""
        if wants_leader(context.metadata):
            self._leader_streams[abort] = None
            self._has_leader_streams.set()
        else:
            self._other_streams[abort] = None

    def release(self, abort: Abort) -> None:
        self._leader_streams.pop(abort, None)
        self._other_streams.pop(abort, None)

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Close streams that require a leader after TIMEOUTS_WITHOUT_LEADER without one."""
        task_status.started()
        timeouts = 0  # in a row, without a leader
        while True:
            if not self._leader_streams:
                timeouts, self._has_leader_streams = 0, trio.Event()
                await self._has_leader_streams.wait()
            await trio.sleep(self._election_timeout)
            timeouts = 0 if self._status.leader else timeouts + 1
            if timeouts >= TIMEOUTS_WITHOUT_LEADER:
                for abort in list(self._leader_streams):
                    abort(NoLeader())


class GatedRegistry(Registry):
    """A registry whose methods pass back-pressure, the gate and their permission rule first.

    The dispatcher applies all three itself, to a whole batch.
    """

    def __init__(self, gate: Gate, permissions: Permissions, *, fast_path: bool) -> None:
        super().__init__(fast_path=fast_path)
        self._gate = gate
        self._permissions = permissions

    def add(self, method: Method) -> None:
        super().add(replace(method, returns=returns(method.path)))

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
        each_message: BatchHandler | None = None,
    ) -> None:
        allowed = self._permissions.stream(path, handler)
        gated = allowed if path.startswith(_HEALTH) else self._gate.stream(allowed)
        super().stream(path, gated, kind, long_lived=long_lived, each_message=each_message)

    def admit(self, context: Context, abort: Abort) -> bool:
        """Admit a stream that the gate would let pass; its batch handler checks permissions."""
        if not self._gate.is_open or not super().admit(context, abort):
            return False
        self._gate.track(context, abort)
        return True

    def release(self, abort: Abort) -> None:
        self._gate.release(abort)

    def unreadable_response(self) -> EtcdError:
        self._gate.unreadable_row()
        return damaged_midway()


def _is_served_by_learners(call: UnaryCall) -> bool:
    path = call.context.path
    if path != _RANGE:
        return path == _STATUS
    try:
        return parse_flat(etcdserverpb.RangeRequest, call).serializable
    except EtcdError:
        return False


def _is_served_aside(call: UnaryCall) -> bool:
    """Whether a call needs no further entry of the log."""
    if call.context.path == _MEMBER_LIST:
        return not parse_flat(etcdserverpb.MemberListRequest, call).linearizable
    return call.context.path == _DEFRAGMENT or _is_served_by_learners(call)


class StorageQuota:
    """Counts down from the free space at the last check of the backend's size and the disk.

    ENGINE_BYTES are not counted, so that a quota of a few pages works as in etcd.

    During an alarm writes are refused where they are applied, as in etcd, since this member may not
    have heard yet that it is over.  But they take space in every member's log, so after
    ALARMED_BYTES they are refused here.
    """

    def __init__(
        self,
        limit_bytes: int,
        size: Callable[[], int],
        puts: Callable[[], int],
        disk_room: Callable[[], int],
        alarms: Alarms,
        raise_alarm: Callable[[Reply[None]], None],
        is_replica: Callable[[], bool] = lambda: False,
    ) -> None:
        """`limit_bytes` 0: etcd's default; negative: none.

        `size` returns the backend's current size, and `puts` the number of applied puts.
        `disk_room` returns the bytes that the disks of a majority can still take.
        `raise_alarm` returns at once, and replies when the alarm is raised or could not be.
        A replica has no quota: the voters check theirs when they apply its writes.
        """
        self._is_replica = is_replica
        self.limit_bytes = DEFAULT_QUOTA_BYTES if limit_bytes == 0 else limit_bytes
        self._size = size
        self._puts = puts
        self._puts_seen = 0
        self._raise_alarm = raise_alarm
        self._disk_room = disk_room
        self._alarms = alarms
        self._left = 0  # bytes that may be reserved before the next check
        self._left_of_quota = math.inf  # at the last check
        self._alarmed_bytes = 0  # reserved during the present NOSPACE alarm
        self._is_over_quota = False  # the last refusal was for this member's own quota

    def refresh(self) -> None:
        """Check the backend's size and the disk again."""
        if self._is_replica():
            self._left_of_quota = math.inf
        elif self.limit_bytes >= 0:
            self._left_of_quota = self.limit_bytes - max(self._size() - ENGINE_BYTES, 0)
        self._left = int(min(self._left_of_quota, self._disk_room()))
        if not self._alarms.no_space:
            self._alarmed_bytes = 0

    def committed(self) -> None:
        """After a commit: writes through members with a higher quota may exceed this one's."""
        self.refresh()
        puts = self._puts()
        if self._left_of_quota <= 0 and puts != self._puts_seen:
            self._raise_alarm(Reply())
        self._puts_seen = puts

    def reserve(self, cost: int) -> None:
        """Reserve space for a request that is about to be proposed.

        Raises:
            NoSpace: answer the client once the alarm is raised, by `when_alarmed`.
        """
        if cost >= self._left:
            self.refresh()
            if cost >= self._left:
                # Otherwise the disks are full, for which the monitor raises another alarm.
                self._is_over_quota = cost >= self._left_of_quota
                raise NoSpace
        if self._alarms.no_space:
            if self._alarmed_bytes >= ALARMED_BYTES:
                self._is_over_quota = False
                raise NoSpace
            self._alarmed_bytes += cost
        self._left -= cost

    def when_alarmed(self, refuse: Callable[[], None]) -> None:
        """Raise the alarm, then call `refuse`: a client that is refused must find the alarm."""
        if self._is_over_quota:
            self._raise_alarm(Reply(lambda _: refuse(), lambda _: refuse()))
        else:
            refuse()


class CommitTimes(Histogram):
    """Commit times that also make the quota check the backend's size after each commit."""

    def __init__(self, quota: StorageQuota) -> None:
        super().__init__()
        self._quota = quota

    def note(self, seconds: float, times: int = 1) -> None:
        super().note(seconds, times)
        self._quota.committed()
