"""Errors for a program that uses a context manager in place of its value, in all three clients.

Python's own error for `client.cache("a").get("b")` names a class that the programmer has never
seen.  These errors have the same types, and show the statement that is missing.
"""

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from functools import wraps
from typing import TYPE_CHECKING, Any, NamedTuple, NoReturn, cast


class Usage(NamedTuple):
    """How a context manager is meant to be used."""

    what: str  # such as "the lock 'report'"
    statement: str = "… as value"  # what follows `with`
    alternative: str = ""  # a further sentence

    @classmethod
    def of_call(cls, call: str, name: str, alternative: str = "") -> Usage:
        return cls(f"`{call}`", f"{call} as {name}", alternative)


class Unentered:
    """Base class of the context managers whose value is another object.

    `await` gets Python's own error: with an `__await__` that raises, programs that await whatever
    is awaitable would fail.
    """

    _usage: Usage
    _keyword = "async with"

    def _advice(self, problem: str) -> str:
        what, statement, alternative = self._usage
        text = f"{what} is a context manager, and {problem}: use `{self._keyword} {statement}`"
        return f"{text}.  {alternative}" if alternative else text

    def __repr__(self) -> str:
        return f"<the context manager of {self._usage.what}>"

    if not TYPE_CHECKING:  # type checkers should go on reporting these mistakes

        def __getattr__(self, name: str) -> NoReturn:
            if name.startswith("_"):
                raise AttributeError(name)
            raise AttributeError(self._advice(f"has no attribute {name!r}"))


class UnenteredCollection(Unentered):
    """For a context manager whose value may be a cache."""

    if not TYPE_CHECKING:

        def __getitem__(self, *_: object) -> NoReturn:
            raise TypeError(self._advice("has no items"))

        __contains__ = __iter__ = __len__ = __getitem__

        def __bool__(self) -> bool:
            return True


class ExplainedBlock(Unentered):
    """A context manager from `contextlib`, with the errors of `Unentered`."""

    def __init__(self, usage: Usage, manager: Any) -> None:
        self._usage = usage
        self._manager = manager

    def __aenter__(self) -> Any:
        return self._manager.__aenter__()

    def __aexit__(self, *error: object) -> Any:
        return self._manager.__aexit__(*error)

    def __call__(self, function: Callable[..., Any]) -> Any:
        """Decorate a function."""
        return self._manager(function)


def explained[F: Callable[..., AbstractAsyncContextManager[Any]]](usage: Usage) -> Callable[[F], F]:
    """Decorate a function that `asynccontextmanager` has made."""

    def decorate(function: F) -> F:
        @wraps(function)
        def call(*arguments: Any, **named: Any) -> ExplainedBlock:
            return ExplainedBlock(usage, function(*arguments, **named))

        return cast("F", call)

    return decorate


def usage_of(manager: object) -> Usage:
    return manager._usage if isinstance(manager, Unentered) else Usage("this object")


OPEN_CLIENT = Usage.of_call(
    "open_client(…)", "client", "Without `async`, use `trioetcd.blocking.open_client`"
)
NODE_CLIENT = Usage.of_call("node.client()", "client")
OPEN_NODE = Usage.of_call(
    "open_node(…)", "node", "Without `async`, use `trioetcd.blocking.open_node`"
)
