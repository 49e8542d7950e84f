"""Changes of membership that also work on Go's etcd."""

from collections.abc import Awaitable, Callable

import trio


async def changed[T](change: Callable[[], Awaitable[T]]) -> T:
    """Go's members drop a change that follows another too closely, and never answer: raft.go,
    "ignoring conf change".  Then it was not made."""
    while True:
        with trio.move_on_after(5):
            return await change()
