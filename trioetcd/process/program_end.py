"""Tells whether the program is ending, so that a client that is still open takes no new work.

Python does not exit when the main thread ends.  It goes through these phases first:

1. It waits for the work in all pools of `concurrent.futures`.  From here on, pools refuse new work.
2. It marks the main thread as finished, and waits for the other threads that are not daemons.
3. It runs the `atexit` handlers, one of which shuts the work of unclosed blocking clients down.

The first phase lasts as long as the slowest task of a pool, such as an upload.  A worker that went
on claiming would fail every job that needs a pool, and so use up the attempts of healthy items.
Some programs, however, spend their whole life in the second phase, because their main thread only
starts other threads.  Background work therefore *pauses* in the first and the third phase, and
claims as usual in the second (`Work.is_paused`).  A job that meets a refusal all the same is not
counted as a failure, and stops its worker, because the pools never accept work again.

No public name shows the first phase, and no hook is sure to run before the pools are joined.  So
the work asks before and after each claim.  Without the private names, work would never pause.
Source: CPython Lib/threading.py (_shutdown), Lib/concurrent/futures/thread.py (_python_exit).
"""

import threading
from contextlib import suppress

from trioetcd.process import forks

# What pools raise after the main thread has ended, and what the first import of one raises then.
REFUSALS = (
    "cannot schedule new futures after interpreter shutdown",
    "cannot schedule new futures after shutdown",
    "can't register atexit after shutdown",
)


def is_ending() -> bool:
    """Whether the main thread has ended, and Python is not just waiting for another thread."""
    if not _is_shutting_down() or _has_inherited_shutdown:
        return False
    main = threading.main_thread()
    # Under gevent the main thread seems to stay alive, but the hooks are removed once they are run.
    if main.is_alive() and getattr(threading, "_threading_atexits", True):
        return True
    return all(thread.daemon or thread is main for thread in threading.enumerate())


def pool_refusal(error: BaseException) -> str | None:
    """Python's message, if a pool's refusal at the program's end is among the error's causes."""
    unread: list[BaseException | None] = [error] if _is_shutting_down() else []
    seen = set[int]()
    while unread:
        if (one := unread.pop()) is None or id(one) in seen:
            continue
        seen.add(id(one))
        with suppress(Exception):  # it is the program's object
            unread += one.__cause__, one.__context__
            unread += one.exceptions if isinstance(one, BaseExceptionGroup) else ()
            if refusal := next((text for text in REFUSALS if text in str(one)), None):
                return refusal
    return None


def _is_shutting_down() -> bool:
    return getattr(threading, "_SHUTTING_DOWN", False)


def _after_fork() -> None:
    """A child of the second phase has its parent's flag, although its own main thread runs."""
    global _has_inherited_shutdown
    _has_inherited_shutdown = _is_shutting_down()


_has_inherited_shutdown = False
forks.after_fork(_after_fork)
