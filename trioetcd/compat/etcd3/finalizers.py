"""Makes a call for a `__del__` method that cannot use the clients' shared thread.

The garbage collector runs finalizers on any thread, and the shared thread cannot wait for itself.
The collector also ends the session of a client that is garbage before it runs the `__del__` of the
client's owner.  In both cases the call gets a thread and a connection of its own.

The shared thread stands still meanwhile.  It renews no leases, so that only delays other calls.
The delay is limited, because the server may hang, or the interrupted code may hold a lock that the
call needs, such as that of an import.
"""

from collections.abc import Awaitable, Callable, Hashable
from functools import partial
from math import inf

import outcome
import trio

from trioetcd.client.errors import MaybeApplied, NotApplied
from trioetcd.process import gevent_support
from trioetcd.process.clocks import SteadyClock
from trioetcd.wire.errors import Status
from trioetcd.wire.support.portability.os_processes import steady_seconds

CALL_SECONDS = 5.0  # at most, for one call
REFUSAL_SECONDS = 30.0  # after a timeout, since one collection can run thousands of finalizers

_timed_out_at: dict[Hashable, float] = {}  # by server


def run_on_own_thread[T](
    call: Callable[[], Awaitable[T]], server: Hashable, timeout: float | None
) -> T:
    """Await the call in a new run of Trio, and block until it ends.  Raises EtcdError."""
    if steady_seconds() < _timed_out_at.get(server, -inf) + REFUSAL_SECONDS:
        raise NotApplied(Status.UNAVAILABLE, "another call in a finalizer has just timed out")
    seconds = min(timeout or inf, CALL_SECONDS)
    deadline = steady_seconds() + seconds
    results: list[outcome.Outcome[T]] = []
    running = gevent_support.native("allocate_lock")()

    async def main() -> None:
        with trio.move_on_after(max(deadline - steady_seconds(), 0)):
            try:
                results.append(outcome.Value(await call()))
            except Exception as error:
                results.append(outcome.Error(error))
        running.release()

    running.acquire()
    _start_thread(partial(trio.run, main, clock=SteadyClock()))
    running.acquire(timeout=seconds)
    if not results:
        _timed_out_at[server] = steady_seconds()
        raise MaybeApplied(Status.DEADLINE_EXCEEDED, f"a call in a finalizer took {seconds:g} s")
    return results.pop().unwrap()


def _start_thread(function: Callable[[], object]) -> None:
    """Not with `threading`, whose locks the interrupted code may hold."""
    if gevent_support.is_patched():
        gevent_support.NativeThread(target=function, name="trioetcd").start()
    else:
        gevent_support.native("start_new_thread")(function, ())
