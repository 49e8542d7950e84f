"""Finds the original thread functions in a process that gevent has monkey-patched."""

import _thread
import sys
from typing import Any


def is_patched() -> bool:
    """Whether gevent has patched this process, which may happen after trioetcd is imported."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_anything_patched())


def native(name: str) -> Any:
    """A function of the module `_thread`, as it was before any patch."""
    if not is_patched():
        return getattr(_thread, name)
    return sys.modules["gevent.monkey"].get_original("_thread", name)
