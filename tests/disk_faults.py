"""Makes system calls of the real file layer fail."""

import ctypes
import os
import platform
import struct
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from trioetcd.wire.support.portability import os_files

OS_CALLS = (
    *("open", "close", "write", "pwrite", "copy_file_range", "ftruncate", "posix_fallocate"),
    *("fsync", "fdatasync", "replace", "mkdir", "chmod", "chown"),
)


class FailingCall:
    """Counts the calls on files under `root`, and fails one: by position, or the first of a name.

    The call fails once, as in Linux, where a second sync succeeds although the data are lost.
    """

    def __init__(self, root: Path, position: int | str, number: int) -> None:
        self._position, self._number = position, number
        self._root = root
        self._descriptors: set[int] = set()
        self.calls: list[str] = []
        self.failed = ""

    def _note(self, name: str) -> None:
        self.calls.append(name)
        if not self.failed and self._position in (name, len(self.calls) - 1):
            self.failed = name
            raise OSError(self._number, os.strerror(self._number))

    def _is_elsewhere(self, target: object) -> bool:
        """Whether a path or descriptor is outside `root`, where other threads may be writing."""
        if isinstance(target, str | Path):
            return not Path(target).is_relative_to(self._root)
        if not isinstance(target, int) or target in self._descriptors:
            return False
        for path in (self._root, *self._root.rglob("*")):
            with suppress(FileNotFoundError):
                if os.path.samestat(os.fstat(target), path.stat()):
                    return False
        return True

    def _wrapped(self, name: str, function: Callable) -> Callable:
        def call(target, *arguments, **keywords):
            if self._is_elsewhere(target):
                return function(target, *arguments, **keywords)
            if name == "close":  # it releases the descriptor even if it fails
                function(target)
                if target in self._descriptors:
                    self._descriptors.remove(target)
                    self._note(name)
                return None
            self._note(name)
            result = function(target, *arguments, **keywords)
            if name == "open":
                self._descriptors.add(result)
            return result

        return call

    @contextmanager
    def installed(self) -> Iterator[None]:
        with pytest.MonkeyPatch.context() as patch:
            for name in OS_CALLS:
                if hasattr(os, name):
                    patch.setattr(os, name, self._wrapped(name, getattr(os, name)))
            patch.setattr(os_files, "write_back", self._wrapped("write_back", os_files.write_back))
            yield


# By machine: write, pwrite64, writev, pwritev; fsync, fdatasync, msync.
_SYSTEM_CALLS = {
    "x86_64": {"writes": (1, 18, 20, 296), "syncs": (74, 75, 26)},
    "aarch64": {"writes": (64, 68, 66, 70), "syncs": (82, 83, 227)},
}
_SYNC_FILE_RANGE = {"x86_64": 277, "aarch64": 84}
CAN_FAIL_IN_KERNEL = platform.system() == "Linux" and platform.machine() in _SYSTEM_CALLS


def run_with_failing_kernel(kind: str, number: int, function: Callable[[], object]) -> None:
    """Run `function` on a thread whose "writes" or "syncs" all fail, including those of C code.

    A seccomp filter does that; it affects only this thread and the threads that it starts.
    """

    def run() -> None:
        load, jump_if_equal, answer = 0x20, 0x15, 0x06  # classic BPF
        steps = [(load, 0, 0, 0)]  # the number of the call
        for call in _SYSTEM_CALLS[platform.machine()][kind]:
            steps += [(jump_if_equal, 0, 1, call), (answer, 0, 0, 0x50000 | number)]
        if kind == "syncs":  # without flags, its fourth argument, this call syncs nothing
            steps += [(jump_if_equal, 0, 3, _SYNC_FILE_RANGE[platform.machine()]), (load, 0, 0, 40)]
            steps += [(jump_if_equal, 1, 0, 0), (answer, 0, 0, 0x50000 | number)]
        steps.append((answer, 0, 0, 0x7FFF0000))  # allow
        code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
        program = struct.pack("HP", len(steps), ctypes.addressof(code))
        prctl, long = ctypes.CDLL(None).prctl, ctypes.c_ulong
        assert prctl(38, long(1), long(0), long(0), long(0)) == 0  # PR_SET_NO_NEW_PRIVS
        assert prctl(22, long(2), program, long(0), long(0)) == 0  # PR_SET_SECCOMP, a filter
        function()

    with ThreadPoolExecutor(1) as thread:
        thread.submit(run).result()
