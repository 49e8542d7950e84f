"""Watches: a thread for each reads a watch of the blocking client; one more runs the callbacks."""

import logging
import queue  # not its classes, which gevent may replace after this import
import threading
from collections.abc import Callable, Iterable, Iterator
from contextvars import Context
from dataclasses import dataclass
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol
from weakref import WeakSet

from trioetcd.client.errors import CallTimeout, WatchCompacted
from trioetcd.client.recipes.causes import log_failure
from trioetcd.client.values import Data
from trioetcd.client.watch import RevisionWentBack, WatchRange
from trioetcd.compat.etcd3.endpoints import Connections, was_unreachable
from trioetcd.compat.etcd3.events import WatchResponse as WatchResponse
from trioetcd.compat.etcd3.events import new_event
from trioetcd.compat.etcd3.exceptions import (
    RevisionCompactedError,
    WatchTimedOut,
    rpc_error,
    translated,
)
from trioetcd.compat.etcd3.utils import to_bytes
from trioetcd.process import forks
from trioetcd.wire.errors import Status
from trioetcd.wire.pb import etcdserverpb as pb

if TYPE_CHECKING:
    from trioetcd.blocking.interface import WatchResponses

STAYS_IN_PARENT = "a watch stays with the parent process: start it after the fork"
MAX_WAITING = 1000  # responses that wait for their callbacks; then the watches stop reading
type Callback = Callable[[Any], object]  # gets a WatchResponse, or the error that ends it
log = logging.getLogger("etcd3.watch")  # python-etcd3's logger, which programs configure


class WatchClient(Protocol):
    """The methods of the client that a watch calls."""

    def cancel_watch(self, watch_id: int) -> None: ...


@dataclass(eq=False)
class Watch:
    """A handle with which a program can cancel a watch.  No method of the client returns one."""

    watch_id: int
    iterator: Iterator[Any] | None = None
    etcd_client: WatchClient | None = None

    def cancel(self) -> None:
        if self.etcd_client is None:
            raise ValueError("the watch has no `etcd_client`")
        self.etcd_client.cancel_watch(self.watch_id)


class ResponseQueue:
    """The callback behind an iterator.  As in python-etcd3, it buffers without a limit."""

    def __init__(self) -> None:
        self._items: queue.SimpleQueue[WatchResponse | Exception | None] = queue.SimpleQueue()
        self._has_ended = False

    def __call__(self, item: WatchResponse | Exception) -> None:
        self._items.put(item)

    def __iter__(self) -> Iterator[WatchResponse]:
        while (item := self._next(None)) is not None and not self._has_ended:
            yield _unwrapped(item)

    def first(self, timeout: float | None) -> WatchResponse:
        """Wait for a response.  Raises WatchTimedOut, or the watch's error."""
        try:
            item = self._next(timeout)
        except queue.Empty:
            raise WatchTimedOut from None
        assert item is not None
        return _unwrapped(item)

    def _next(self, timeout: float | None) -> WatchResponse | Exception | None:
        forks.process_flag()  # which ends the watch in a forked child
        return self._items.get(timeout=timeout)

    def end(self) -> None:
        """Stop the iteration, without the responses that are still buffered."""
        self._has_ended = True
        self._items.put(None)


def _unwrapped(item: WatchResponse | Exception) -> WatchResponse:
    if isinstance(item, Exception):
        raise translated(item)
    return item


class _Subscription(NamedTuple):
    stream: WatchResponses
    callback: Callback


class _CallbackThread:
    """Runs functions in the order of their arrival.  It exists while any watch is attached."""

    def __init__(self) -> None:
        self._waiting: queue.Queue[Callable[[], None] | None] = queue.Queue(MAX_WAITING)
        self._attached = 0
        self._lock = threading.Lock()

    def attach(self) -> None:
        with self._lock:
            if not self._attached:
                _start_thread("trioetcd-callbacks", self._run)
            self._attached += 1

    def submit(self, function: Callable[[], None]) -> None:
        self._waiting.put(function)

    def detach(self) -> None:
        self._waiting.put(None)

    def _run(self) -> None:
        while True:
            while (function := self._waiting.get()) is not None:
                function()
            with self._lock:
                self._attached -= 1
                if not self._attached:
                    return


def _start_thread(name: str, function: Callable[[], None]) -> None:
    """An empty context keeps the thread out of the caller's `trioetcd.blocking.timeout`."""
    threading.Thread(target=Context().run, args=(function,), name=name, daemon=True).start()


class Watcher:
    """The watches of one client.  Their callbacks run on one thread, as in python-etcd3."""

    def __init__(self, connections: Connections) -> None:
        self._connections = connections
        self._ids = count()
        self._active: dict[int, _Subscription] = {}
        self._callbacks = _CallbackThread()
        _watchers.add(self)

    def add_callback(
        self,
        key: Data,
        callback: Callback,
        range_end: Data | None = None,
        start_revision: int | None = None,
        progress_notify: bool = False,
        filters: Iterable[Any] | None = None,
        prev_kv: bool = False,
    ) -> int:
        """Start a watch, and return its id once the server has confirmed it.

        Raises:
            WatchTimedOut: the server has not confirmed it within the client's `timeout`.
            RpcError: the watch is not permitted, or no server can be reached.
        """
        excluded = set(pb.WatchCreateRequest(filters=filters).filters)  # names become numbers
        if excluded - {pb.WatchCreateRequest.NOPUT, pb.WatchCreateRequest.NODELETE}:
            raise ValueError(f"the filters are NOPUT and NODELETE, not {filters!r}")
        wanted = WatchRange(
            to_bytes(key),
            to_bytes(range_end or b""),
            start_revision or 0,
            previous=bool(prev_kv),
            progress=bool(progress_notify),
            puts=pb.WatchCreateRequest.NOPUT not in excluded,
            deletes=pb.WatchCreateRequest.NODELETE not in excluded,
        )
        stream = self._start(wanted)
        watch_id = next(self._ids)
        self._active[watch_id] = _Subscription(stream, callback)
        _start_thread("trioetcd-watch", partial(self._read, watch_id, stream, callback))
        return watch_id

    def cancel(self, watch_id: int) -> None:
        """Stop a watch, if it is active.  A callback that is running is not awaited."""
        if (subscription := self._active.pop(watch_id, None)) is not None:
            subscription.stream.close()

    def close(self) -> None:
        """End all watches.  Their callbacks and iterators get an RpcError, as from grpcio."""
        for subscription in self._active.copy().values():
            subscription.stream.close()

    def _start(self, wanted: WatchRange) -> WatchResponses:
        with self._connections.rpc_errors():
            client = self._connections.for_watches
            stream: WatchResponses = client._watch_responses(wanted)  # type: ignore[attr-defined]
            try:
                stream.start()
            except CallTimeout as error:
                if was_unreachable(error):
                    raise
                raise WatchTimedOut from error
            except WatchCompacted as error:
                raise RevisionCompactedError(error.compact_revision) from error
        return stream

    def _read(self, watch_id: int, stream: WatchResponses, callback: Callback) -> None:
        """The thread of a watch."""
        # Iterators bypass the callback thread, so that a callback can wait for one, or for a lock.
        if isinstance(callback, ResponseQueue):
            for item in self._items(stream):
                self._deliver(watch_id, callback, item)
            return
        self._callbacks.attach()
        try:
            for item in self._items(stream):
                self._callbacks.submit(partial(self._deliver, watch_id, callback, item))
        finally:
            self._callbacks.detach()

    def _items(self, stream: WatchResponses) -> Iterator[WatchResponse | Exception]:
        """The responses of a watch, and then the error that has ended it."""
        ending: Exception = rpc_error(Status.CANCELLED, "Channel closed!")
        try:
            with self._connections.rpc_errors():
                try:
                    for message in stream:
                        yield WatchResponse(message.header, list(map(new_event, message.events)))
                except RevisionWentBack as error:
                    ending = rpc_error(Status.UNAVAILABLE, error.text)
                except WatchCompacted as error:
                    ending = RevisionCompactedError(error.compact_revision)
                except RuntimeError:  # the client is closed
                    pass
        except Exception as error:
            ending = error
        yield ending

    def _deliver(self, watch_id: int, callback: Callback, item: WatchResponse | Exception) -> None:
        try:
            if watch_id in self._active:
                callback(item)
        except BaseException:  # even `sys.exit` must not end the thread, which others need
            log_failure(log, "a watch's callback failed")
        if isinstance(item, Exception):
            self.cancel(watch_id)

    def _stay_in_parent(self) -> None:
        """In a forked child the threads are gone: report that, or iterators would wait for ever."""
        inherited, self._active = self._active, {}
        self._callbacks = _CallbackThread()
        for _, callback in inherited.values():
            if isinstance(callback, ResponseQueue):
                callback(RuntimeError(STAYS_IN_PARENT))
            else:
                log.warning(STAYS_IN_PARENT)


_watchers = WeakSet[Watcher]()


def _after_fork() -> None:
    for watcher in tuple(_watchers):
        watcher._stay_in_parent()


forks.after_fork(_after_fork)
