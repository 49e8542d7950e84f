"""Reasons for which raft refuses a request. A refused request has changed nothing."""

from typing import ClassVar

from trioetcd.wire import errors


class RaftRefusal(Exception):
    """The request was refused; the caller decides whether to try again."""

    client_error: ClassVar[type[errors.EtcdError]] = errors.TooManyRequests
    is_temporary: ClassVar[bool] = False  # the reason goes away soon, so the request can wait


class NoLeader(RaftRefusal):
    """No leader is known. Try again when `Ready.soft` names one."""

    client_error = errors.NoLeader
    is_temporary = True


class ProposalDropped(RaftRefusal):
    """The leader accepts no proposals, because it transfers its leadership or loses its vote."""

    is_temporary = True


class TooManyUncommitted(ProposalDropped):
    """The unapplied end of the log would grow past `Config.max_uncommitted_bytes`."""

    is_temporary = False


class TooManyReads(RaftRefusal):
    """`Config.max_waiting_reads` reads already wait for confirmation."""


class ConfChangeRefused(RaftRefusal):
    """The change is no legal step from the configuration in use."""

    client_error = errors.UnhealthyCluster


class ConfChangeTooEarly(ConfChangeRefused):
    """The change before it may not be applied yet."""

    is_temporary = True


class TransferRefused(RaftRefusal):
    """The leadership cannot be transferred: the target is no voter, or no leader is known."""

    client_error = errors.BadLeaderTransferee
