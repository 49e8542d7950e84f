"""Makes this process look like macOS or Windows to trioetcd's modules, and to no others.

    python -m tests.platforms.disguise darwin MODULE [ARGUMENT …]

runs a module that way.  Trio and the standard library stay Linux's.
"""

from __future__ import annotations

import builtins
import fcntl
import os
import runpy
import socket
import sys
import time

LINUX_ONLY = {
    "os": {"fdatasync", "posix_fallocate", "posix_fadvise", "copy_file_range", "sched_getaffinity"},
    "socket": {"TCP_KEEPIDLE", "TCP_INFO", "TCP_USER_TIMEOUT", "TCP_QUICKACK"},
    "select": {"epoll", "EPOLLIN"},
}
UNIX_ONLY = {
    "os": {
        *("fork", "register_at_fork", "pread", "pwrite", "chown", "geteuid", "statvfs", "sysconf"),
        *("major", "minor", "O_CLOEXEC", "O_DIRECTORY", "set_blocking", "tcgetpgrp", "getpgrp"),
    },
    "socket": {"AF_UNIX", "SO_REUSEPORT"},
    "select": {"poll", "POLLIN"},
    "signal": {"SIGHUP", "SIGQUIT", "SIGKILL", "SIGPIPE", "SIGWINCH", "SIGUSR1", "SIGCHLD"},
    "mmap": {"MAP_PRIVATE", "MAP_ANONYMOUS", "PROT_READ"},
}
UNIX_MODULES = {"fcntl", "resource", "termios", "tty", "pwd", "grp"}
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


def disguise(platform: str) -> None:
    assert "trioetcd.wire" not in sys.modules
    added = {"sys": {"platform": platform}}
    if platform == "darwin":
        added["fcntl"] = {"F_FULLFSYNC": F_FULLFSYNC, "fcntl": darwin_fcntl}
        added["socket"] = {"TCP_KEEPALIVE": socket.TCP_KEEPIDLE}
        added["time"] = {"CLOCK_UPTIME_RAW": time.CLOCK_MONOTONIC}
    tables = [LINUX_ONLY, UNIX_ONLY] if platform == "win32" else [LINUX_ONLY]
    real_import = builtins.__import__

    def disguised_import(name, globals=None, locals=None, fromlist=(), level=0):
        module = real_import(name, globals, locals, fromlist, level)
        if not (globals or {}).get("__name__", "").startswith("trioetcd"):
            return module
        if platform == "win32" and name in UNIX_MODULES:
            raise ModuleNotFoundError(f"No module named {name!r}")
        name = module.__name__
        removed = set().union(*(table.get(name, ()) for table in tables))
        return (
            Disguised(module, removed, added.get(name, {})) if removed or name in added else module
        )

    builtins.__import__ = disguised_import


if __name__ == "__main__":
    sys.modules["tests.platforms.disguise"] = sys.modules[__name__]
    disguise(sys.argv[1])
    del sys.argv[:2]
    runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
