"""All errors that servers return, and those that the client raises itself.

    try:
        await client.put("a", "1")
    except trioetcd.errors.PermissionDenied: ...
    except trioetcd.errors.NoAnswer: ...  # no server could be reached, or none responded

Each of etcd's error messages has a class of its own, and an unknown message is raised as `Refused`.
These classes derive from `EtcdError`, which has the attributes `status` and `text`.  A write that
gets no response raises `MaybeApplied` or `NotApplied`, which are both subclasses of `NoAnswer`.
"""

from trioetcd.client.errors import BarrierFull as BarrierFull
from trioetcd.client.errors import BarrierHeld as BarrierHeld
from trioetcd.client.errors import CallTimeout as CallTimeout
from trioetcd.client.errors import Conflict as Conflict
from trioetcd.client.errors import DoNotRetry as DoNotRetry
from trioetcd.client.errors import InvalidSettings as InvalidSettings
from trioetcd.client.errors import LeaseLost as LeaseLost
from trioetcd.client.errors import MaybeApplied as MaybeApplied
from trioetcd.client.errors import NotAcquired as NotAcquired
from trioetcd.client.errors import NotApplied as NotApplied
from trioetcd.client.errors import RetryLater as RetryLater
from trioetcd.client.errors import SizeMismatch as SizeMismatch
from trioetcd.client.errors import SnapshotDamaged as SnapshotDamaged
from trioetcd.client.errors import WatchCompacted as WatchCompacted
from trioetcd.wire.errors import *  # noqa: F403
from trioetcd.wire.grpc.client.errors import CallReset as CallReset
from trioetcd.wire.grpc.client.errors import ChannelClosed as ChannelClosed
from trioetcd.wire.grpc.client.errors import NotGRPC as NotGRPC
from trioetcd.wire.grpc.client.errors import TimedOut as TimedOut
from trioetcd.wire.grpc.client.errors import UnansweredNotGRPC as UnansweredNotGRPC
from trioetcd.wire.grpc.client.errors import Unavailable as Unavailable
from trioetcd.wire.grpc.client.errors import Unreachable as Unreachable
from trioetcd.wire.grpc.client.errors import Unseen as Unseen
from trioetcd.wire.tls.factory import TLSError as TLSError

__all__ = [  # noqa: F405, RUF022
    "AuthFailed",
    "AuthNotEnabled",
    "AuthOldRevision",
    "BadLeaderTransferee",
    "BadURL",
    "BarrierFull",
    "BarrierHeld",
    "CallReset",
    "CallTimeout",
    "Canceled",
    "ChannelClosed",
    "ClientStalled",
    "ClusterIDMismatch",
    "ClusterUnprotected",
    "ClusterVersionUnavailable",
    "Compacted",
    "Conflict",
    "Corrupt",
    "DeadlineExceeded",
    "DoNotRetry",
    "DowngradeInProcess",
    "DuplicateKey",
    "ElectionNoLeader",
    "ElectionNotLeader",
    "EtcdError",
    "FutureRevision",
    "InvalidAuthManagement",
    "InvalidAuthToken",
    "InvalidClientAPIVersion",
    "InvalidDowngradeTarget",
    "InvalidMemberURLs",
    "InvalidSettings",
    "InvalidSortOption",
    "KeyNotFound",
    "KeyNotProvided",
    "LeaderChanged",
    "LeaderFieldMissing",
    "LearnerNotReady",
    "LeaseExists",
    "LeaseLost",
    "LeaseNotFound",
    "LeaseProvided",
    "LeaseTTLTooLarge",
    "LogIncomplete",
    "MaybeApplied",
    "MemberDamaged",
    "MemberDiffers",
    "MemberDiskFull",
    "MemberExists",
    "MemberNotFound",
    "MemberNotLearner",
    "NoAnswer",
    "NoInflightDowngrade",
    "NoLeader",
    "NoPasswordUser",
    "NoSpace",
    "NotAcquired",
    "NotApplied",
    "NotCapable",
    "NotEnoughStartedMembers",
    "NotGRPC",
    "NotLeader",
    "NotPrimaryLessor",
    "NotSupportedForLearner",
    "OtherHistory",
    "PeerURLExists",
    "PermissionDenied",
    "PermissionNotGiven",
    "PermissionNotGranted",
    "QuotaExceeded",
    "RangeStreamFiltered",
    "RangeStreamSorted",
    "Refused",
    "RequestTimeout",
    "RequestTooLarge",
    "RetryLater",
    "RoleAlreadyExists",
    "RoleEmpty",
    "RoleNotFound",
    "RoleNotGranted",
    "RootRoleNotGranted",
    "RootUserNotExist",
    "SessionExpired",
    "SizeMismatch",
    "SnapshotDamaged",
    "Stopped",
    "TLSError",
    "TimedOut",
    "TimeoutConnectionLost",
    "TimeoutLeaderFailure",
    "TimeoutLeaderTransfer",
    "TimeoutWaitAppliedIndex",
    "TooManyLearners",
    "TooManyOperations",
    "TooManyRequests",
    "Unanswered",
    "UnansweredNotGRPC",
    "Unavailable",
    "UnhealthyCluster",
    "UnknownHealthService",
    "UnknownMethod",
    "Unreachable",
    "Unseen",
    "UserAlreadyExists",
    "UserEmpty",
    "UserNotFound",
    "ValueProvided",
    "WatchCanceled",
    "WatchCompacted",
    "WrongDowngradeVersionFormat",
    "Status",
]
