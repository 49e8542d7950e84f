"""Makes proxy classes for the classes of the Trio client, for asyncio and for blocking code.

A proxy class has the methods of the Trio client's class, with their signatures and docstrings.
`trioetcd.aio` and `trioetcd.blocking` say how such a method calls the original.  Plain values are
returned as they are; other objects get proxies.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterator
from contextlib import AbstractAsyncContextManager
from functools import cached_property
from types import FunctionType
from typing import TYPE_CHECKING, Any

import trio

from trioetcd.client.recipes.blocks import ENTERED_TWICE, RequiredBlock
from trioetcd.client.transport.calls import Calls

if TYPE_CHECKING:
    from trioetcd.client.recipes.cache import Cache
    from trioetcd.client.values import Data, KeyValue


class Proxy:
    """A proxy for `_target`, an object of the Trio client."""

    _target: Any

    def _wrap(self, value: Any) -> Any:
        """The value itself if it is a plain one, else a proxy for it."""
        raise NotImplementedError

    def _attribute(self, name: str) -> Any:
        return getattr(self._target, name)

    def _property(self, name: str) -> Any:
        """Read a property, whose code may need Trio."""
        return self._attribute(name)

    def __getattr__(self, name: str) -> Any:
        """Attributes that only the object has, such as a dataclass's fields."""
        if name in ("_target", "_portal"):  # `__init__` has not run, or their property has failed
            return object.__getattribute__(self, name)
        return self._wrap(self._attribute(name))

    def __reduce__(self) -> str:
        raise TypeError("a client cannot be copied to another process: open one there")

    def __dir__(self) -> list[str]:
        public = (name for name in dir(self._target) if not name.startswith("_"))
        return sorted({*super().__dir__(), *public})


def proxy_class(
    kind: type, base: type[Proxy], method: Callable[[FunctionType], Callable[..., Any]]
) -> type[Any]:
    """A subclass of `base` with the public methods of `kind`, each as `method` makes it."""
    home = ".".join(base.__module__.split(".")[:2])  # the public module
    members: dict[str, Any] = {"__doc__": kind.__doc__, "__module__": home}
    for name in dir(kind):
        if name.startswith("_") or name in vars(base):
            continue
        member = inspect.getattr_static(kind, name)
        if isinstance(member, FunctionType):
            members[name] = method(member)
        elif isinstance(member, property):
            members[name] = property(_reader(name, "_property"), doc=member.__doc__)
        elif isinstance(member, cached_property):
            members[name] = property(_reader(name, "_attribute"), doc=member.__doc__)
    return type(kind.__name__, (base,), members)


def _reader(name: str, how: str) -> Callable[[Proxy], Any]:
    """`how` names the proxy's method that reads the attribute."""
    return lambda proxy: proxy._wrap(getattr(proxy, how)(name))


def takes_functions(function: Callable[..., Any]) -> bool:
    """Whether it has parameters for async functions, such as an STM's."""
    return any("Awaitable[" in str(kind) for kind in function.__annotations__.values())


def starts_work(function: Callable[..., Any]) -> bool:
    """Whether it runs its parameter `function` in the background, as `run_on_schedule` does."""
    return function.__annotations__.get("function") == "JobFunction"


def target_of(value: Any) -> Any:
    """The Trio client's object, if `value` is a proxy."""
    return value._target if isinstance(value, Proxy) else value


def has_waiting_methods(kind: type) -> bool:
    """Whether objects of this class are parts of a client, which need proxies."""
    return issubclass(kind, Calls) or (
        str(kind.__module__).startswith("trioetcd.client.")  # messages have None
        and any(inspect.iscoroutinefunction(method) for method in vars(kind).values())
    )


class Mapped:
    """Mapping methods of a proxy for a cache: lookups wait for nothing."""

    _target: Cache

    def __len__(self) -> int:
        return len(self._target)

    def __iter__(self) -> Iterator[KeyValue]:
        return iter(self._target)

    def __contains__(self, key: Data) -> bool:
        return key in self._target

    def __getitem__(self, key: Data) -> KeyValue:
        return self._target[key]


class HeldBlock:
    """An async context manager that a Trio task holds open while its body runs elsewhere."""

    def __init__(self, manager: AbstractAsyncContextManager[Any]) -> None:
        self.failure: BaseException | None = None  # raised by the manager
        self._manager = manager
        self._left = trio.Event()
        self._scope = trio.CancelScope()
        self._raised: BaseException | None = None  # by the body
        self._is_reserved = False

    def reserve(self) -> None:
        """Note that the program enters the block.

        Raises:
            RuntimeError: it has done so before.  The second exit would end the first body's block.
        """
        if self._is_reserved:
            raise RuntimeError(ENTERED_TWICE)
        self._is_reserved = True
        if isinstance(self._manager, RequiredBlock):
            self._manager.is_used = True

    @property
    def is_left(self) -> bool:
        return self._left.is_set()

    def leave(self, raised: BaseException | None) -> None:
        """Let the manager exit: the body has ended, with this exception or None."""
        self._raised = raised
        self._left.set()

    def cancel(self) -> None:
        """Cut the manager's exit short."""
        self._scope.cancel()

    async def hold(self, entered: Callable[[Any], object], cancelled: Callable[[], object]) -> None:
        """The Trio task: enter the manager, wait for `leave`, exit.

        Calls `cancelled` when the block is cancelled from inside, as when a lease is lost.  The
        manager exits only after `leave`, so that no lock is released while the body still runs.
        """
        try:
            with self._scope:
                async with self._manager as value:
                    entered(value)
                    await self._until_left(cancelled)
                    if isinstance(self._raised, Exception):
                        raise self._raised
                    if self._raised is not None:
                        await cancelled_in(self._scope)
        except Exception as error:
            self.failure = error

    async def _until_left(self, cancelled: Callable[[], object]) -> None:
        try:
            await self._left.wait()
        except trio.Cancelled:
            if not self._left.is_set():
                cancelled()
                with trio.CancelScope(shield=True):
                    await self._left.wait()
            raise


async def cancelled_in(scope: trio.CancelScope) -> None:
    """End a block as cancelled: its body was cancelled elsewhere, or has ended the program.

    Otherwise a queue, for example, would treat an interrupted job as finished.
    """
    scope.cancel()
    await trio.lowlevel.checkpoint()
