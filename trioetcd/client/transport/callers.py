"""Runs the program's own code, such as a callback, on the thread that has called.

For the blocking client that is not Trio's thread.  The code may depend on its thread, as a Django
QuerySet does on its transaction, and it may be slow, which on Trio's thread would delay renewals.
"""

from collections.abc import Callable
from contextvars import ContextVar
from typing import Any, Protocol


class BlockingCall(Protocol):
    async def ask(self, function: Callable[..., Any], *arguments: Any) -> Any:
        """Have the calling thread run a function.  Returns or raises what the function does."""


current_call = ContextVar[BlockingCall]("current_call")  # the one that a Trio task runs for


async def on_callers_thread[*Ts, T](function: Callable[[*Ts], T], *arguments: *Ts) -> T:
    """Call the function on the caller's thread, or right here if no other thread waits."""
    call = current_call.get(None)
    result: T = function(*arguments) if call is None else await call.ask(function, *arguments)
    return result
