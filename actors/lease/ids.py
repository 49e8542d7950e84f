"""ID generator: numbers that no member issues twice, even after a restart.

Pure: the start is passed in.  It makes lease ids that clients leave to the server, and the ids of
proposals, by which a member recognizes its own entry in the log.

etcd starts at the present time.  But a machine's clock may be set back, or start anew at each boot.
Then a lease "already exists", or an entry from before the boot looks like one that is waited for.
So the start is a random number here.
Source: etcd pkg/idutil/id.go.
"""

from trioetcd.wire.pb.varint import RUN

START_BITS = 40
_SUFFIX_BITS = START_BITS + 8  # of the counter, which may carry over into the start
_SUFFIX_MASK = (1 << _SUFFIX_BITS) - 1
_POSITIVE = (1 << 63) - 1


class IDGenerator:
    """IDs of two low bytes of the member's id, five bytes of the start, and one byte of a counter.

    With random starts and a thousand million ids from each, the chance that two starts have an id
    in common is one in 100,000.
    """

    def __init__(self, member_id: int, start: int) -> None:
        self._prefix = (member_id & 0xFFFF) << _SUFFIX_BITS
        self._suffix = start << 8

    def next(self) -> int:
        """Return the next id: any uint64 except 0."""
        self._suffix = (self._suffix + 1) & _SUFFIX_MASK
        return self._prefix | self._suffix or self.next()

    def next_run(self) -> int:
        """Reserve the next RUN ids that begin with a positive multiple of RUN; return the first."""
        self._suffix |= RUN - 1
        first = self.next()
        if first % RUN:  # 0 was skipped
            return self.next_run()
        self._suffix += RUN - 1
        return first

    def may_have_issued(self, number: int) -> bool:
        """Whether an id has this member's prefix, which another member may share."""
        return number & ~_SUFFIX_MASK == self._prefix

    def next_lease(self) -> int:
        """Return the next id that is a positive int64."""
        return self.next() & _POSITIVE or self.next_lease()
