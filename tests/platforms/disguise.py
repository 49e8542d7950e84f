"""Makes this process look like macOS to trioetcd's modules, and to no others.

    python -m tests.platforms.disguise MODULE [ARGUMENT …]

runs a module that way.  Trio gets its event loop for macOS, and the standard library stays Linux's.
"""

import builtins
import fcntl
import os
import runpy
import socket
import sys
import time

from tests.platforms.kqueue import use_kqueue

LINUX_ONLY = {
    "os": {"fdatasync", "posix_fallocate", "posix_fadvise", "copy_file_range", "sched_getaffinity"},
    "socket": {"TCP_KEEPIDLE", "TCP_INFO", "TCP_USER_TIMEOUT", "TCP_QUICKACK"},
    "select": {"epoll", "EPOLLIN"},
}
F_FULLFSYNC = 51
full_syncs: list[int] = []  # the descriptors of all calls


class Disguised:
    """A module with some names removed and others added."""

    def __init__(self, module, removed, added):
        vars(self).update(added, _module=module, _removed=removed)

    def __getattr__(self, name):
        if name in self._removed:
            raise AttributeError(f"module {self._module.__name__!r} has no attribute {name!r}")
        return getattr(self._module, name)


def darwin_fcntl(descriptor, command, *arguments):
    if command != F_FULLFSYNC:
        return fcntl.fcntl(descriptor, command, *arguments)
    full_syncs.append(descriptor)
    return os.fsync(descriptor)


def disguise() -> None:
    assert "trioetcd.wire" not in sys.modules
    use_kqueue()
    added = {
        "sys": {"platform": "darwin"},
        "fcntl": {"F_FULLFSYNC": F_FULLFSYNC, "fcntl": darwin_fcntl},
        "socket": {"TCP_KEEPALIVE": socket.TCP_KEEPIDLE},
        "time": {"CLOCK_UPTIME_RAW": time.CLOCK_MONOTONIC},
    }
    real_import = builtins.__import__

    def disguised_import(name, globals=None, locals=None, fromlist=(), level=0):
        module = real_import(name, globals, locals, fromlist, level)
        if not (globals or {}).get("__name__", "").startswith("trioetcd"):
            return module
        name = module.__name__
        removed = LINUX_ONLY.get(name, ())
        return (
            Disguised(module, removed, added.get(name, {})) if removed or name in added else module
        )

    builtins.__import__ = disguised_import


if __name__ == "__main__":
    sys.modules["tests.platforms.disguise"] = sys.modules[__name__]
    disguise()
    del sys.argv[0]
    runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
