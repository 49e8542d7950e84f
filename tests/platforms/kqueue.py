"""Lets Trio's event loop for macOS run on Linux, on the part of kqueue(2) that sockets need."""

import select
import threading
from types import SimpleNamespace
from typing import NamedTuple
from unittest.mock import patch

from trio._core import _run

READ, WRITE = select.EPOLLIN, select.EPOLLOUT
ADD, DELETE, ONESHOT = 1, 2, 16


class Event(NamedTuple):
    ident: int
    filter: int
    flags: int


def kevent(file, filter, flags):
    return Event(file if isinstance(file, int) else file.fileno(), filter, flags)


class Kqueue:
    def __init__(self):
        self._epolls = {READ: select.epoll(), WRITE: select.epoll()}
        self._events = {}
        self._lock = threading.Lock()  # a guest run waits on another thread

    def control(self, changes, most, timeout=None):
        if most:
            select.select(self._epolls.values(), (), (), timeout)
        with self._lock:
            for event in changes:
                (self._add if event.flags & ADD else self._delete)(event)
            ready = [
                (one, kind) for kind, epoll in self._epolls.items() for one, _ in epoll.poll(0)
            ]
            found = [self._events[key] for key in ready[:most]]
            for event in found:
                if event.flags & ONESHOT:
                    self._delete(event)
            return found

    def _add(self, event):
        self._epolls[event.filter].register(event.ident, event.filter)
        self._events[event.ident, event.filter] = event

    def _delete(self, event):
        """Like kqueue, epoll fails with ENOENT for an event that it does not have."""
        self._epolls[event.filter].unregister(event.ident)

    def close(self):
        for epoll in self._epolls.values():
            epoll.close()


def use_kqueue() -> None:
    """Give all later runs of Trio its `KqueueIOManager`."""
    with patch.object(select, "kqueue", Kqueue, create=True):
        from trio._core import _io_kqueue

    _io_kqueue.select = SimpleNamespace(
        kevent=kevent,
        KQ_FILTER_READ=READ,
        KQ_FILTER_WRITE=WRITE,
        KQ_EV_ADD=ADD,
        KQ_EV_DELETE=DELETE,
        KQ_EV_ONESHOT=ONESHOT,
    )
    _run.TheIOManager = _io_kqueue.KqueueIOManager
