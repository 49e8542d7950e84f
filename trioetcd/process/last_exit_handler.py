"""Runs a function at the interpreter's exit, after all `atexit` handlers of the program.

Handlers run in the reverse order of their registration, and a program may have registered some
before it imports trioetcd.  But CPython drops its references to the handlers only when all of them
have run, and before it stops daemon threads.  A handler's finalizer therefore runs last.
"""

import atexit
import sys
from collections.abc import Callable


def register_last(function: Callable[[], None]) -> None:
    atexit.register(_Finalized(function))


class _Finalized:
    def __init__(self, function: Callable[[], None]) -> None:
        self._function = function

    def __call__(self) -> None:
        """Other handlers may follow."""

    def __del__(self) -> None:
        # Python code, such as `multiprocessing` in a new child, may also clear the handlers.
        if sys._getframe().f_back is None and not sys.is_finalizing():
            self._function()
