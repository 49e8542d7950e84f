"""The ways in which a cluster can break its promises.  A planted bug names one of them."""


class Violation(Exception):
    """Something that no correct server can cause."""


class StaleRead(Violation):
    """A linearizable read has missed a write that a client had seen before the read began."""


class WrongResult(Violation):
    """A response, or the effect of a request, does not fit the keys at its revision."""


class LostWrite(Violation):
    """A write that a client has seen is missing from a member that should have it."""


class UnrequestedWrite(Violation):
    """A change was applied twice, after its request was refused, or without any request."""


class ReorderedWrite(Violation):
    """A write was applied after one that its client had sent later on the same connection."""


class SplitBrain(Violation):
    """Two groups of members acknowledge writes, each in a history of its own."""


class Divergence(Violation):
    """Two members have different states at the same position in the log."""


class MissedEvent(Violation):
    """A watch has skipped an event, or has reported progress beyond an event that was not sent."""


class WrongEvent(Violation):
    """A watch has reported an event twice, out of order, or although it never happened."""


class EarlyExpiry(Violation):
    """A lease was gone before its TTL had passed since its last acknowledged renewal."""


class MissedExpiry(Violation):
    """A lease or one of its keys has outlived the lease's expiry or revoke."""


class Stall(Violation):
    """Members do not serve although no fault prevents it."""


class Disturbance(Violation):
    """Work on one cluster has affected another cluster, which nobody has touched."""


class NeedlessSurrender(Violation):
    """A member with a quorum has exited or given up its data for a side without a leader."""


# Broken rules of Raft, which no client needs to have noticed yet


class TwoLeaders(Violation):
    """Two members have led, or were followed, in the same term."""


class DoubleVote(Violation):
    """A member has voted for two candidates in the same term."""


class ForgottenState(Violation):
    """A member has restarted without a vote or an entry that it had reported to others."""


class IncompleteLeader(Violation):
    """A member was elected although it lacks a committed entry."""


class UnsafeCommit(Violation):
    """An entry was committed although a later leader might not have it."""


class UnsafeRead(Violation):
    """A read index is below an entry that was committed before the read began."""


# Steps after which further faults could break one of those rules


class UnsafeStep(Violation):
    """A member has taken a risk that has had no graver consequence in this run."""


class UnsyncedState(UnsafeStep):
    """A member has relied on a vote or an entry that a power loss could still undo."""


class SelfInflictedDamage(UnsafeStep):
    """A member has to recover its log or its database, although no fault has damaged them."""


class UnsafeElection(UnsafeStep):
    """A member has voted for an older log, taken a vote back, or led without a majority's votes."""


class UnconfirmedRead(UnsafeStep):
    """A leader has given out a read index before a majority has confirmed that it still leads."""


class LogMismatch(UnsafeStep):
    """A member has kept, dropped, acknowledged or applied an entry against its leader's log."""


class OverlappingChanges(UnsafeStep):
    """A leader has appended a change of the membership while another one was not committed."""
