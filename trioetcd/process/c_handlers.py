"""Keeps the signal handlers that C code has installed, while Python's handlers are exchanged.

The kernel calls one C function for a signal.  Python's own function looks the Python handler up in
a table.  A library such as `faulthandler` installs another function, which may call Python's in
turn.  `signal.signal` changes the table, but also installs Python's function again, and so removes
the library's.  `SignalAction` undoes that second change.  See sigaction(2).
"""

import ctypes
import os
from collections.abc import Callable

_Buffer = ctypes.c_size_t * 64  # larger than any system's `struct sigaction`


def _find_sigaction() -> Callable[..., int] | None:
    try:
        library = ctypes.PyDLL(None, use_errno=True)  # unlike `CDLL`, it keeps the GIL
        function: Callable[..., int] = library.sigaction
    except OSError, TypeError, AttributeError:  # on Windows, or in a static executable
        return None
    return function


_sigaction = _find_sigaction()
_latest = _Buffer()


class SignalAction:
    """What the kernel does for a signal at this moment.  The methods raise OSError."""

    def __init__(self, number: int) -> None:
        self._number = number
        self._action = _Buffer()
        _exchange(number, None, self._action)

    def restore(self) -> None:
        _exchange(self._number, self._action, None)


def handler_address(number: int) -> int:
    """The address of a signal's C function, or SIG_DFL or SIG_IGN.  For the main thread only."""
    _exchange(number, None, _latest)
    address: int = _latest[0]  # the structure's first field
    return address


def _exchange(number: int, new: object, old: object) -> None:
    if _sigaction is not None and _sigaction(number, new, old) != 0:
        raise OSError(code := ctypes.get_errno(), os.strerror(code))
