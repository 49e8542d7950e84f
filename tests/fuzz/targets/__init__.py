"""The fuzz targets. Each module of this package is a `Target`, and works without atheris."""

import pkgutil
from collections.abc import Iterable, Sequence
from importlib import import_module
from typing import Protocol, cast

NAMES = [module.name for module in pkgutil.iter_modules(__path__)]


class Target(Protocol):
    MODULES: Sequence[str]
    """The modules and packages whose coverage guides the fuzzer."""

    def seeds(self) -> Iterable[bytes]:
        """Return the inputs to start from, which are the same at every call."""

    def check(self, data: bytes) -> None:
        """Pass an input to the parsers, and raise any exception if they misbehave."""


def load(name: str) -> Target:
    return cast(Target, import_module(f"{__name__}.{name}"))
