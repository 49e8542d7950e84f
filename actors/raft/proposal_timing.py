"""The times at which a proposal passes each stage."""


class ProposalTiming:
    """The times at which a batch passed each stage, for the log of slow requests.

    Times are Trio's. A stage that was not passed, or was passed on another member, is None.
    """

    __slots__ = ("applied", "committed", "proposed", "queued", "received", "written")

    def __init__(self, received: float) -> None:
        self.received = received  # by the API
        self.queued: float | None = None  # when raft's actor received it
        self.proposed: float | None = None  # when raft handed it to the log
        self.written: float | None = None  # durable on this member
        self.committed: float | None = None  # durable on enough members
        self.applied: float | None = None

    def durations(self, answered: float) -> dict[str, float]:
        """Seconds spent in each stage that is known, in order.

        Writing and replicating run concurrently, so "replicate" is only the time beyond
        "fsync".
        """
        if self.queued is None:
            return {"forward": answered - self.received}
        stages = (
            ("queue", self.queued),
            ("propose", self.proposed),
            ("fsync", self.written),
            ("replicate", self.committed),
            ("apply", self.applied),
            ("send", answered),
        )
        found: dict[str, float] = {}
        before = self.received
        for name, ended in stages:
            if ended is not None:
                found[name] = max(ended - before, 0.0)
                before = max(ended, before)
        return found
