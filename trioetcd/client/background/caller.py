"""Calls the function that a program has given to background work, such as a queue's worker.

`JobCaller` is the only part of background work that differs between the three clients.
"""

import inspect
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from math import inf
from types import TracebackType
from typing import Any

import trio

from trioetcd.client.annotations import signature_of
from trioetcd.client.background.job_thread import as_job_thread
from trioetcd.process import django_connections
from trioetcd.process.signals import is_in_job
from trioetcd.wire.support.tasks import split

type JobFunction = Callable[[], object] | Callable[[Any], object]


class JobCaller:
    """Calls a job's function for the Trio client.  The other clients have subclasses."""

    def __init__(self, function: JobFunction) -> None:
        """Raises TypeError if the function cannot be a job."""
        self.is_async = inspect.iscoroutinefunction(function)
        self.awaits = self.is_async  # also true once a plain function has returned an awaitable
        self.original: Callable[..., Any] = function
        self._function = with_run_argument(function)
        self._limiter = trio.CapacityLimiter(inf)  # jobs must not use up the program's threads

    def calls(self, function: JobFunction | JobCaller) -> bool:
        """Whether this is the same function, even if a `partial` or a closure was made anew."""
        other = function.original if isinstance(function, JobCaller) else function
        with suppress(Exception):  # the arguments may refuse a comparison
            return _identity(self.original) == _identity(other)
        return False

    def require_argument(self) -> None:
        """Pass the argument even if it is optional.  Raises TypeError if there is no parameter."""
        try:
            with suppress(ValueError):  # a built-in function without a signature
                signature_of(self.original, follow_wrapped=False).bind(None)
        except TypeError:
            raise TypeError("the function must take the job or partition as its argument") from None
        self._function = self.original

    def offer_argument(self) -> None:
        """Pass the argument even if it is optional, unless there is no parameter for it."""
        with suppress(TypeError):
            with suppress(ValueError):  # a built-in function without a signature
                signature_of(self.original).bind(None)
            self.require_argument()

    async def call(self, argument: Any) -> None:
        """Call the function.  Even when cancelled, this ends only after the function has ended.

        Raises:
            Exception: the function has failed.
            trio.Cancelled: the function was interrupted, and may not have done its work.
        """
        if self.is_async:
            await self._await(lambda: self._function(argument), argument)
            return

        @as_job_thread(argument)
        def call_plain() -> list[object]:
            return [self._call_on_thread(argument)]  # Trio refuses a bare coroutine as the result

        [result] = await trio.to_thread.run_sync(call_plain, limiter=self._limiter)
        if inspect.isawaitable(result):
            self.awaits = True
            await self._await(lambda: result, argument)

    def close(self) -> None:
        """Free the caller's resources after its last call."""

    async def _await(self, function: Callable[[], Awaitable[object]], argument: Any) -> None:
        try:
            with django_connections.on_this_thread():
                await await_job(function, trio.Cancelled)
        except (trio.Cancelled, BaseExceptionGroup) as error:
            if isinstance(error, Exception) or trio.current_effective_deadline() == -inf:
                raise
            raise RuntimeError("the job raised the cancellation of another task") from error

    def _call_on_thread(self, argument: Any) -> object:
        with OrdinaryErrors(), django_connections.on_this_thread():
            return self._function(argument)
        return None


def _identity(function: Callable[..., Any]) -> tuple[object, ...]:
    if isinstance(function, partial):
        return _identity(function.func), function.args, function.keywords
    if inspect.isfunction(function):
        defaults = function.__defaults__, function.__kwdefaults__
        # Equal code objects can come from different modules.
        return function.__module__, function.__code__, function.__closure__, defaults
    return (function,)


async def await_job(
    function: Callable[[], Awaitable[object]], cancellation: type[BaseException]
) -> None:
    """Await the program's code in its event loop, which cancels it with this exception."""
    is_in_job.set(True)
    try:
        with OrdinaryErrors(cancellation):
            await function()
    finally:
        is_in_job.set(False)


class OrdinaryErrors:
    """`with`: turns exceptions that would end or stall an event loop into RuntimeError.

    `sys.exit` ends only the block, since jobs are often the main functions of scripts.  The kinds
    in `passing` propagate unchanged.
    """

    def __init__(self, *passing: type[BaseException], of: str = "the job") -> None:
        self._passing = passing
        self._of = of

    def __enter__(self) -> None:
        pass

    def __exit__(
        self, kind: object, error: BaseException | None, trace: TracebackType | None
    ) -> bool:
        if isinstance(error, GeneratorExit) and trace is not None and trace.tb_next is None:
            return False  # not from the function: Python finalizes an abandoned task
        if isinstance(error, SystemExit):
            if error.code:
                raise RuntimeError(f"{self._of} called sys.exit({error.code!r})") from error
            return True
        _, unusual = split(error, (*self._passing, Exception))
        if unusual is not None or isinstance(error, StopIteration | StopAsyncIteration):
            raise RuntimeError(f"{self._of} raised {error!r}") from error
        return False


def with_run_argument(function: Callable[..., object]) -> Callable[[Any], Any]:
    """Adapt a job's function, which gets the run only if it requires an argument.

    Raises:
        TypeError: the function cannot be a job.
    """
    if not callable(function):
        raise TypeError(f"pass the job's function without calling it, not {function!r}")
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError("a job's function must not use `yield`: its body would never run")
    # A decorator may hide the parameters of the function that it wraps, or supply its arguments.
    # So the argument is passed if the wrapped function needs one, and the wrapper takes one.
    gets_argument = not _accepts(function, 0) and _accepts(function, 1, follow_wrapped=False)
    if gets_argument and _accepts(function, 1):
        return function
    if not gets_argument and _accepts(function, 0, follow_wrapped=False):
        return lambda _: function()
    raise TypeError(
        "a job's function must take one argument or none: bind other arguments with "
        "`functools.partial`"
    )


def _accepts(function: Callable[..., object], count: int, *, follow_wrapped: bool = True) -> bool:
    try:
        signature_of(function, follow_wrapped=follow_wrapped).bind(*range(count))
    except TypeError:
        return False
    except ValueError:  # a built-in function without a signature
        return count == 0
    return True
