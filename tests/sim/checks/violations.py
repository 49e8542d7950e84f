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


class SplitBrain(Violation):
    """Two groups of members acknowledge writes, each in a history of its own."""


class TwoLeaders(Violation):
    """Two members have led in the same term."""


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
