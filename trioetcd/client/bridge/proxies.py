"""Makes proxy classes for the classes of the Trio client, for asyncio and for blocking code.

A proxy class has the methods of the Trio client's class, with their signatures and docstrings.
`trioetcd.aio` and `trioetcd.blocking` say how such a method calls the original.  Plain values are
returned as they are; other objects get proxies.  `proxy_decorators.py` identifies the methods
whose arguments need special treatment.
"""

import inspect
from collections.abc import Callable, Iterator
from functools import cached_property
from types import FunctionType
from typing import TYPE_CHECKING, Any

from trioetcd.client.background.work import BackgroundJob
from trioetcd.client.kv import KV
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
    kind: type,
    base: type[Proxy],
    method: Callable[[FunctionType], Callable[..., Any]],
    doc: Callable[[str | None], str | None] = lambda text: text,
) -> type[Any]:
    """A subclass of `base` with the public methods of `kind`, each as `method` makes it.

    `doc` adapts the docstrings of the class and of its properties.
    """
    home = ".".join(base.__module__.split(".")[:2])  # the public module
    members: dict[str, Any] = {"__doc__": doc(kind.__doc__), "__module__": home}
    for name in dir(kind):
        if name.startswith("_") or name in vars(base):
            continue
        member = inspect.getattr_static(kind, name)
        if isinstance(member, FunctionType):
            members[name] = method(member)
        elif isinstance(member, property):
            members[name] = property(_reader(name, "_property"), doc=doc(member.__doc__))
        elif isinstance(member, cached_property):
            members[name] = property(_reader(name, "_attribute"), doc=doc(member.__doc__))
    return type(kind.__name__, (base,), members)


def _reader(name: str, how: str) -> Callable[[Proxy], Any]:
    """`how` names the proxy's method that reads the attribute."""
    return lambda proxy: proxy._wrap(getattr(proxy, how)(name))


def target_of(value: Any) -> Any:
    """The Trio client's object, if `value` is a proxy."""
    return value._target if isinstance(value, Proxy) else value


def has_waiting_methods(kind: type) -> bool:
    """Whether objects of this class are parts of a client, which need proxies."""
    return issubclass(kind, KV | Calls | BackgroundJob) or (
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

    def __contains__(self, key: "Data") -> bool:
        return key in self._target

    def __getitem__(self, key: "Data") -> "KeyValue":
        return self._target[key]
