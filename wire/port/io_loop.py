"""Reads and writes for all HTTP/2 connections of one port.

One task reads from every connection that has input, in one step.  That step is a *batch*:

1. Each connection is given the chunk that was read for it (`InputReceiver.receive`).
2. Each of these connections serves the requests that it has found (`serve`).
3. Each writes the responses that are ready (`respond`), so that they do not wait for a sync.
4. Each is notified that the batch is complete (`end_batch`).  So requests that arrive on many
   connections at the same time can become one raft proposal.
5. The output that the batch has caused on any connection is written (`flush_soon`), also on those
   of other ports.  So a client gets its response in the step that reads a peer's acknowledgement.

Each stage is done for all connections before the next one begins, because the same code then stays
in the CPU's caches.  That saves about a quarter of the time if each connection brings one request.
A long chunk has enough requests of its own, and goes through the first three stages at once.

A second task writes the output that arises between batches.  A connection's own task runs only when
it has to wait for something: waking it for each chunk would cost about as much as a small request.

A chunk is a connection's turn, so its size follows the time that the previous one took.  What
is not read yet waits in the socket for the next batch.

Which connections have input is up to a `Poller`, a part of the network seam.  Connections that read
in their own tasks, such as those of HTTP/1.1, wait there too, and are woken a batch at a time.
"""

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from itertools import islice
from typing import Protocol

import trio

from trioetcd.wire.net.network import UnixListener
from trioetcd.wire.net.streams import SocketInput, input_of, receiver_of
from trioetcd.wire.support.portability import os_sockets

# When thousands of clients send or disconnect at once, all other tasks wait for the batch.
BATCH_CONNECTIONS = 64
BATCH_CLOSED = 8  # further connections in a batch, whose peers have closed them
BATCH_SECONDS = 0.005  # of reading, or of writing, after which other tasks run
READ_BYTES = 65536  # at first
SHORT_READ_BYTES = 4096  # at least; about a hundred small calls
LONG_READ_BYTES = 2 * READ_BYTES  # at most, so that a value of 64 KiB takes one read
STORED_CHUNKS = 2  # per connection of `StreamPoller`, which receives while a chunk awaits its batch
_EPOLLRDHUP = 0x2000  # the peer has closed its half; epoll_ctl(2)


class InputReceiver(Protocol):
    """Handles a connection's input without waiting."""

    def receive(self, data: bytes) -> bool:
        """Return False to stop the input, so that the connection's own task continues."""
        ...

    def serve(self) -> None:
        """Follows each `receive` that has not raised; in a later step if the batch has no time."""
        ...

    def respond(self) -> None:
        """Called at least once after `serve` in the same step, unless a method has raised."""
        ...

    def end_batch(self) -> None:
        """Finish the work of the other methods; called even if one of them has raised."""
        ...


class OneStageReceiver:
    """The base of an `InputReceiver` that does all its work in `receive`."""

    def serve(self) -> None:
        pass

    def respond(self) -> None:
        pass

    def end_batch(self) -> None:
        pass


class Input(Protocol):
    """The input of one connection.

    Both functions return b"" at the end of the stream, and None if there is no input.
    """

    @property
    def read(self) -> Callable[[int], bytes | None]:
        """Reads up to so many bytes without waiting.  Raises trio.BrokenResourceError."""
        ...

    @property
    def ahead(self) -> Callable[[], bytes | None]:
        """Returns input that is in memory already, which a poller does not report."""
        ...


class IOLoop:
    """The reading and the writing task of a port; they must outlive its connections."""

    def __init__(self, poller: Poller) -> None:
        self.wait_readable = poller.wait_readable
        self._poller = poller
        self._now = trio.lowlevel.current_clock().current_time
        # Invariant: while this is not empty, a batch is open or the writing task is awake.
        self._due: deque[Callable[[], None]] = deque()
        self._writer = trio.lowlevel.ParkingLot()
        self._batch = _OpenBatch.current()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Read and write until cancelled."""
        self._poller.open()
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._write)
                task_status.started()
                await self._read()
        finally:
            self._poller.close()

    # -- Reading

    def attach(self, stream: trio.abc.Stream) -> Input:
        """Return the input of a new connection, for all calls of `feed`."""
        return self._poller.attach(stream)

    async def feed(self, source: Input, receiver: InputReceiver, initial: bytes = b"") -> bool:
        """Pass `initial` and further input to `receiver` until it stops the input.

        Returns False at the end of the stream.  A cancellation loses no input.  The stream must not
        be closed during the call.

        Raises:
            trio.BrokenResourceError: the connection is broken.
            Exception: `receiver` has raised it.
        """
        return await self.follow(self.subscribe(source, receiver), initial)

    def subscribe(self, source: Input, receiver: InputReceiver) -> Subscription:
        """The first half of `feed`, for a receiver that stops or hands over its subscription."""
        return Subscription(source, receiver, self._now)

    async def follow(self, subscription: Subscription, initial: bytes = b"") -> bool:
        """The second half of `feed`."""
        try:
            if (data := initial or subscription.source.ahead()) is not None:
                subscription.read(data)
                subscription.finish()
            if subscription.is_active:
                await self._poller.watch(subscription)
        finally:
            subscription.finish()  # the last batch may have had no time to serve it
            subscription.is_active = False
            if subscription.error is not None:
                try:
                    raise subscription.error
                finally:
                    subscription.error = None  # its traceback refers to the subscription
        return not subscription.is_at_end

    async def _read(self) -> None:
        while True:
            unread = deque(await self._poller.wait())
            unserved: list[Subscription] = []
            while (unserved := self._handle_batch(unread, unserved)) or unread:
                await trio.lowlevel.checkpoint()

    def _handle_batch(self, unread: deque[Reader], batch: list[Subscription]) -> list[Subscription]:
        """Serve `batch`, or else read a new one; return the connections that are not served yet.

        After BATCH_SECONDS it stops reading and serving.  The next call gets the connections that
        were read but not served as its `batch`, and reads nothing new.
        """
        loops: list[IOLoop] = []  # of any port; `flush_soon` adds those that get output meanwhile
        self._batch.loops = loops
        now, unserved = self._now, []
        until = now() + BATCH_SECONDS
        if not batch:
            while unread:
                reader = unread.popleft()
                if reader.is_active and (subscription := reader.read()):
                    batch.append(subscription)
                if now() > until:
                    break
        for served, subscription in enumerate(batch, 1):
            subscription.serve()
            if now() > until:
                unserved = [one for one in batch[served:] if one.is_unserved]
                break
        for subscription in batch:
            subscription.respond()
        for subscription in batch:
            subscription.end_batch()
        self._batch.loops = None
        for loop in loops:
            loop._flush()
            if loop._due:
                loop._writer.unpark()
        return unserved

    # -- Writing

    def flush_soon(self, flush: Callable[[], None]) -> None:
        """Call `flush` at the end of the open batch, or else in the event loop's next pass.

        So one write to a socket carries all the output of a step.  `flush` must not raise.
        """
        if not self._due:
            if self._batch.loops is None:
                self._writer.unpark()
            else:
                self._batch.loops.append(self)
        self._due.append(flush)

    async def _write(self) -> None:
        while True:
            if self._due:
                await trio.lowlevel.checkpoint()
            else:
                await self._writer.park()
            self._flush()

    def _flush(self) -> None:
        """Call the functions that are due, for up to BATCH_SECONDS; not those added meanwhile."""
        until = self._now() + BATCH_SECONDS
        for _ in range(len(self._due)):
            self._due.popleft()()
            if self._now() > until:
                break


class _OpenBatch:
    """The batch that some port of this Trio run is handling; batches do not overlap."""

    def __init__(self) -> None:
        self.loops: list[IOLoop] | None = None  # that it has given output; None between batches

    @staticmethod
    def current() -> _OpenBatch:
        try:
            return _open_batch.get()
        except LookupError:
            _open_batch.set(_OpenBatch())
            return _open_batch.get()


_open_batch: trio.lowlevel.RunVar[_OpenBatch] = trio.lowlevel.RunVar("open batch")


class Subscription:
    """One call of `IOLoop.feed`.  It keeps the errors of its connection from all others.

    It tracks which stages the receiver is owed.  `receive` makes `serve` due (`is_unserved`), and
    also `respond` and `end_batch` (`_owes_end`).  A stage that is not due does nothing, so the loop
    may call it more than once.

    The subscription stops at the end of the stream, at an error, or when its receiver asks for it.
    That wakes the task in `feed`, which runs the stages that are still due, and raises `error`.
    """

    __slots__ = (
        "_ahead",
        "_limit",
        "_now",
        "_owes_end",
        "_read",
        "_receiver",
        "error",
        "is_active",
        "is_at_end",
        "is_unserved",
        "source",
        "wake",
    )

    def __init__(self, source: Input, receiver: InputReceiver, now: Callable[[], float]) -> None:
        self.source = source
        self.wake: Callable[[], object] = lambda: None  # set by `Poller.watch`, to end its wait
        self.is_active = True
        self.is_at_end = False
        self.is_unserved = False  # the receiver has got input, and `serve` has yet to follow
        self.error: Exception | None = None
        self._read, self._ahead = source.read, source.ahead
        self._receiver = receiver
        self._now = now
        self._limit = READ_BYTES  # for the next chunk
        self._owes_end = False

    def read(self, data: bytes | None = None) -> Subscription:
        """Pass `data`, or else one chunk, to the receiver.

        Returns the subscription, which joins the batch for its later stages.  A `_Waiter` has none.
        """
        size, began = 0, self._now()
        try:
            if data is None:
                data = self._read(self._limit)
            while data:
                # TLS gives a chunk in several parts, and a closed socket is read twice in a batch.
                # The receiver is called directly, because its errors must end this loop.
                if self.is_unserved:
                    self.is_unserved = False
                    self._receiver.serve()
                    self._receiver.respond()
                size += len(data)
                self._owes_end = True
                goes_on = self._receiver.receive(data)
                self.is_unserved = True
                if not goes_on:
                    self.stop()
                    return self
                data = self._ahead()
        except Exception as error:
            self.stop(error)
        else:
            if data is not None:  # it is b""
                self.is_at_end = True
                self.stop()
            elif size > SHORT_READ_BYTES // 2:  # a long chunk does not wait for other connections
                self.serve()
                self.respond()
                self._adapt_limit(size, self._now() - began)
        return self

    def _adapt_limit(self, size: int, seconds: float) -> None:
        """Let the next chunk take about BATCH_SECONDS at most."""
        if seconds > BATCH_SECONDS:
            self._limit = max(SHORT_READ_BYTES, int(size * BATCH_SECONDS / seconds))
        elif 2 * size > self._limit and 2 * seconds <= BATCH_SECONDS:
            self._limit = min(LONG_READ_BYTES, 2 * self._limit)

    def serve(self) -> None:
        if self.is_unserved:
            self.is_unserved = False
            try:
                self._receiver.serve()
            except Exception as error:
                self.stop(error)

    def respond(self) -> None:
        if self._owes_end and self.error is None:
            try:
                self._receiver.respond()
            except Exception as error:
                self.stop(error)

    def end_batch(self) -> None:
        if self._owes_end:
            self._owes_end = self.is_unserved  # `serve` will leave more to finish
            try:
                self._receiver.end_batch()
            except Exception as error:
                self.stop(error)

    def finish(self) -> None:
        """Go through the remaining stages outside a batch."""
        self.serve()
        self.respond()
        self.end_batch()

    def hand_over(self, receiver: InputReceiver) -> None:
        """Called in `receive`: this chunk's later stages and all further input go to `receiver`."""
        self._receiver = receiver

    def stop(self, error: Exception | None = None) -> None:
        self.is_active = False
        self.error = self.error or error
        self.wake()


class _Waiter:
    """One call of `Poller.wait_readable`, whose task does the reading."""

    def __init__(self, unregister: Callable[[], None]) -> None:
        self.is_active = True
        self._task = trio.lowlevel.current_task()
        self._unregister = unregister

    def read(self) -> None:
        """End the wait.  The input is still there in the next batch, and must not be reported."""
        self.is_active = False
        self._unregister()
        trio.lowlevel.reschedule(self._task)

    def abort(self, raise_cancel: object) -> trio.lowlevel.Abort:
        """The task is cancelled."""
        self.is_active = False
        self._unregister()
        return trio.lowlevel.Abort.SUCCEEDED


type Reader = Subscription | _Waiter

# -- Pollers


class Poller(Protocol):
    """Finds the connections that have input."""

    def open(self) -> None: ...

    def close(self) -> None: ...

    def attach(self, stream: trio.abc.Stream) -> Input: ...

    async def watch(self, subscription: Subscription) -> None:
        """Let `wait` report the subscription until it stops; runs in the connection's own task."""
        ...

    async def wait_readable(self, descriptor: int) -> None:
        """Wait until a socket has input.  It must be neither closed nor fed meanwhile."""
        ...

    async def wait(self) -> list[Reader]:
        """Wait for input; return the readers of one batch, each in its turn."""
        ...


def poller_for(listeners: Sequence[trio.abc.Listener[trio.abc.Stream]]) -> Poller:
    """Return the fastest poller for the connections of these listeners."""
    are_sockets = all(isinstance(one, trio.SocketListener | UnixListener) for one in listeners)
    if os_sockets.HAS_EPOLL and are_sockets:
        return EpollPoller()
    return StreamPoller()


class StreamPoller:
    """The poller for any stream: each connection's own task waits for chunks and stores them."""

    def __init__(self) -> None:
        self._ready: list[Reader] = []
        self._reader = trio.lowlevel.ParkingLot()

    def open(self) -> None:
        """There is nothing to open."""

    def close(self) -> None:
        self._ready.clear()

    def attach(self, stream: trio.abc.Stream) -> Input:
        return _StoredInput(stream)

    async def watch(self, subscription: Subscription) -> None:
        source = subscription.source
        assert isinstance(source, _StoredInput)
        with trio.CancelScope() as scope:
            subscription.wake = scope.cancel
            while subscription.is_active:
                chunk = bytes(await source.receive(READ_BYTES))
                source.chunks.append(chunk)
                self._ready.append(subscription)
                self._reader.unpark()
                if not chunk:
                    await trio.sleep_forever()
                if len(source.chunks) >= STORED_CHUNKS:
                    await source.emptied.park()

    async def wait_readable(self, descriptor: int) -> None:
        await trio.lowlevel.wait_readable(descriptor)

    async def wait(self) -> list[Reader]:
        if self._ready:
            await trio.lowlevel.checkpoint()
        else:
            await self._reader.park()
        ready, self._ready = self._ready[:BATCH_CONNECTIONS], self._ready[BATCH_CONNECTIONS:]
        return ready


class _StoredInput:
    """The `Input` of `StreamPoller`."""

    __slots__ = ("chunks", "emptied", "receive")

    def __init__(self, stream: trio.abc.Stream) -> None:
        self.receive = receiver_of(stream)
        self.chunks: list[bytes] = []
        self.emptied = trio.lowlevel.ParkingLot()

    def read(self, limit: int) -> bytes | None:
        return self.ahead()

    def ahead(self) -> bytes | None:
        if self.chunks:
            return self.chunks.pop(0)
        self.emptied.unpark()
        return None


class EpollPoller:
    """The poller for sockets on Linux: Trio waits for one epoll that holds them all.

    Sockets that their peers have closed are deferred, and read a few in each batch.  Otherwise a
    request would wait until all that were closed before it are cleaned up.
    """

    _epoll: os_sockets.Epoll  # between `open` and `close`

    def __init__(self) -> None:
        self._readers: dict[int, Reader] = {}  # by file descriptor
        self._closed: dict[int, Reader] = {}  # the deferred sockets; not in the epoll

    def open(self) -> None:
        self._epoll = os_sockets.open_epoll()

    def close(self) -> None:
        self._epoll.close()

    def attach(self, stream: trio.abc.Stream) -> Input:
        source = input_of(stream)
        assert source is not None, "a socket's listener accepts sockets"
        return source

    async def watch(self, subscription: Subscription) -> None:
        source = subscription.source
        assert isinstance(source, SocketInput)
        self._add(source.descriptor, subscription)
        stopped = trio.lowlevel.ParkingLot()  # cheaper than a cancellation
        subscription.wake = stopped.unpark_all
        try:
            await stopped.park()
        finally:
            self._remove(source.descriptor)

    async def wait_readable(self, descriptor: int) -> None:
        waiter = _Waiter(partial(self._remove, descriptor))
        self._add(descriptor, waiter)
        await trio.lowlevel.wait_task_rescheduled(waiter.abort)

    def _add(self, descriptor: int, reader: Reader) -> None:
        self._epoll.register(descriptor, os_sockets.EPOLLIN | _EPOLLRDHUP)
        self._readers[descriptor] = reader

    def _remove(self, descriptor: int) -> None:
        del self._readers[descriptor]
        if self._closed.pop(descriptor, None) is None and not self._epoll.closed:
            self._epoll.unregister(descriptor)

    async def wait(self) -> list[Reader]:
        epoll, readers, closed = self._epoll, self._readers, self._closed
        if closed:
            await trio.lowlevel.checkpoint()
        else:
            await trio.lowlevel.wait_readable(epoll.fileno())
        while True:  # closed sockets may have filled the poll's result, so poll again without them
            ready, closed_before = [], len(closed)
            for descriptor, events in epoll.poll(0, BATCH_CONNECTIONS):
                if events == os_sockets.EPOLLIN:
                    ready.append(readers[descriptor])
                else:
                    epoll.unregister(descriptor)
                    closed[descriptor] = readers[descriptor]
            if len(closed) == closed_before:
                # A closed socket is read twice: for its last input, and for the end.
                return ready + 2 * list(islice(closed.values(), BATCH_CLOSED)) if closed else ready
