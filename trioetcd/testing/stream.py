"""Connections of the simulated network: a pipe for each direction, a stream at each end.

The ends keep the contract of Trio's streams: end-of-file after what was sent, a broken
connection after a reset, waiting for buffer space, one sender and one receiver at a time.
"""

from collections import deque
from typing import NamedTuple, Protocol

import trio

from trioetcd.wire.net.streams import CheckedStream

WINDOW_BYTES = 64 * 1024  # sent and not acknowledged, at which sending waits


class Segment(NamedTuple):
    data: bytes = b""
    is_end: bool = False
    is_reset: bool = False


class Carrier(Protocol):
    """What a connection needs of the network."""

    def send(self, pipe: Pipe, segment: Segment) -> None: ...

    def is_open(self, source: str, target: str) -> bool: ...

    def forget(self, pipe: Pipe) -> None: ...

    def reset_sent(self) -> None: ...


class Pipe:
    """One direction of a connection.

    Invariant: `unacknowledged` counts the bytes under way, those in `data`, and those read while no
    acknowledgement could come back.
    """

    sender: SimulatedStream
    receiver: SimulatedStream

    def __init__(self, network: Carrier, source: str, target: str) -> None:
        self.network = network
        self.source = source
        self.target = target
        self.under_way: deque[Segment] = deque()  # in the order they were sent
        self.held = 0  # how many of them met a cut; what comes after waits with them
        self.busy_until = 0.0  # when the route's bandwidth lets the next segment leave
        self.last_arrival = 0.0  # of the latest segment, which later ones must not overtake
        self.unacknowledged = 0
        self.data = bytearray()  # arrived, not read
        self.at_end = False
        self.changed = trio.lowlevel.ParkingLot()
        self._held_acknowledgements = 0  # bytes that were read while the way back was cut

    def send(self, segment: Segment) -> None:
        self.unacknowledged += len(segment.data)
        self.network.send(self, segment)

    def deliver(self, segment: Segment) -> None:
        """A segment has arrived at the target."""
        if segment.is_reset:
            self.receiver.broken()
        elif self.receiver.is_gone:
            self.receiver.answer_with_reset()
        else:
            self.data += segment.data
            self.at_end |= segment.is_end
            self.changed.unpark_all()

    def read(self, most: int | None) -> bytes:
        found = bytes(self.data[:most])
        del self.data[: len(found)]
        self._held_acknowledgements += len(found)
        if self.network.is_open(self.target, self.source):
            self.acknowledge()
        return found

    def acknowledge(self) -> None:
        self.unacknowledged -= self._held_acknowledgements
        self._held_acknowledgements = 0
        self.changed.unpark_all()

    def acknowledge_held(self) -> None:
        """This route is open again, so the opposite pipe gets its held acknowledgements."""
        self.sender.incoming.acknowledge()

    def give_up(self) -> None:
        """End the connection at both ends, after too many losses in a row."""
        self.sender.broken()
        self.receiver.broken()

    def receiver_dies(self) -> None:
        self.receiver.die()

    def sender_dies(self) -> None:
        if self.held:  # they are not sent again, and nothing after them is of use
            self.under_way.clear()
        self.sender.die()


class SimulatedStream(CheckedStream):
    """One end of a connection."""

    def __init__(self, incoming: Pipe, outgoing: Pipe) -> None:
        super().__init__()
        self.incoming = incoming
        self._outgoing = outgoing
        self._closed = False
        self._ended = False  # nothing more will be sent
        self._broken = False

    @property
    def is_gone(self) -> bool:
        """What arrives at this end is not read."""
        return self._closed or self._broken

    def _send(self, rest: memoryview) -> int:
        piece = bytes(rest[: WINDOW_BYTES - self._outgoing.unacknowledged])
        self._outgoing.send(Segment(piece))
        self._check_sending()
        return len(piece)

    async def _wait_for_capacity(self) -> None:
        while self._outgoing.unacknowledged >= WINDOW_BYTES:
            await self._outgoing.changed.park()
            self._check_sending()

    def _check_sending(self) -> None:
        if self._closed or self._ended:
            raise trio.ClosedResourceError
        if self._broken:
            raise trio.BrokenResourceError("broken pipe")

    async def _receive(self, most: int | None) -> bytes:
        pipe = self.incoming
        while not (self._closed or pipe.data or pipe.at_end or self._broken):
            await pipe.changed.park()
        if self._closed:
            raise trio.ClosedResourceError
        if self._broken and not (pipe.data or pipe.at_end):
            raise trio.BrokenResourceError("connection reset by peer")
        return pipe.read(most)

    async def send_eof(self) -> None:
        with self._one_sender():
            if self._closed:
                raise trio.ClosedResourceError
            if not (self._ended or self._broken):
                self._ended = True
                self._outgoing.send(Segment(is_end=True))
            await trio.lowlevel.checkpoint()

    async def aclose(self) -> None:
        self.close()
        await trio.lowlevel.checkpoint()

    def close(self) -> None:
        """Close as Linux does: with a FIN after what was sent, or a reset if input is unread."""
        if not self._closed:
            if self.incoming.data:
                self.reset()
            elif not (self._ended or self._broken):
                self._outgoing.send(Segment(is_end=True))
            self._close()

    def reset(self) -> None:
        """End the connection with a reset."""
        if not self._closed:
            if not self._broken:
                self.answer_with_reset()
            self._close()

    def _close(self) -> None:
        self._closed = self._ended = True
        self.incoming.data.clear()
        self._wake()
        if self._outgoing.receiver.is_gone:
            self._forget()

    def _forget(self) -> None:
        for pipe in (self.incoming, self._outgoing):
            pipe.network.forget(pipe)

    def _wake(self) -> None:
        self.incoming.changed.unpark_all()
        self._outgoing.changed.unpark_all()

    # -- What happens to this end

    def answer_with_reset(self) -> None:
        self._outgoing.network.reset_sent()
        self._outgoing.network.send(self._outgoing, Segment(is_reset=True))

    def broken(self) -> None:
        """A reset has arrived.  What came before it may still be read."""
        self._broken = True
        self._wake()
        self._forget()

    def die(self) -> None:
        """The host has lost power; tasks of it that are still ending cannot use this end."""
        self._closed = self._ended = True
        self._wake()
