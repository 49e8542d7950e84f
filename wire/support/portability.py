"""Everything that differs between Linux, macOS and Windows.

No other module reads `sys.platform`, or uses a part of the standard library that one of the three
lacks; `mypy --platform` checks the latter.  On Windows a member cannot have a data directory.
Functions raise OSError if a system call fails.
"""

from __future__ import annotations

import errno
import mmap
import os
import select
import shlex
import shutil
import signal
import socket
import stat
import struct
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import cache, lru_cache, partial
from io import BufferedReader, FileIO
from typing import TYPE_CHECKING, BinaryIO, Protocol

if TYPE_CHECKING:
    from ctypes import CDLL

if sys.platform != "win32":
    import fcntl
    import posix
    import resource
    import termios

NAME = sys.platform
EXT4_INTERNAL_BLOCKS = 4096  # at most; ext4 reports them as free, but not even root gets them
HAS_FORK = sys.platform != "win32"
CAN_LINK_SCRIPTS = sys.platform != "win32"  # there a symbolic link needs a privilege
HAS_EPOLL = sys.platform == "linux"
SOCKETS_ARE_FILES = sys.platform != "win32"  # `os.read`, `os.write` and `os.dup` work on them
# The module with `read`, `write` and `dup` for sockets.  pyfakefs, which knows no sockets, replaces
# `os` in all modules, and also any global name that is bound to one of its functions.
if sys.platform == "win32":
    real_os = os
else:
    real_os = posix
UNSUPPORTED = (errno.EOPNOTSUPP, errno.ENOTSUP, errno.EINVAL, errno.ENOSYS)  # by a file system
StrPath = str | os.PathLike[str]
Handler = Callable[[int, object], None]  # of a signal


# -- Processes

# Timeout of a wait for a lock, in seconds: on Windows Ctrl-C does not interrupt one.
INTERRUPTIBLE_WAIT = 0.1 if sys.platform == "win32" else None
_CLOCK_BOOTTIME = 7  # of Linux; PyPy lacks the name
_MADV_WIPEONFORK = 18  # of Linux 4.14; Python lacks the name
_ARGUMENT_ADDRESSES = slice(45, 47)  # fields 48 and 49 of /proc/PID/stat, counted after the name


def after_fork(function: Callable[[], object]) -> None:
    """Call `function` in every child that this process forks."""
    if sys.platform != "win32":
        os.register_at_fork(after_in_child=function)


def around_fork(before: Callable[[], object], after: Callable[[], object]) -> None:
    """Call these functions in the parent, before and after every fork."""
    if sys.platform != "win32":
        os.register_at_fork(before=before, after_in_parent=after)


def memory_wiped_on_fork() -> mmap.mmap:
    """A page that is all zeros in a forked child, however it was forked; only on Linux."""
    if sys.platform == "linux":
        page = mmap.mmap(-1, mmap.PAGESIZE, mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS)
        page.madvise(_MADV_WIPEONFORK)
        return page
    else:
        raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))


def set_process_title(words: Sequence[str]) -> None:
    """Set the name and the command line that `ps`, `pgrep` and `pidof` see; only on Linux.

    The kernel reads the command line from the process's memory, of which Python uses only a copy.
    The title must fit into that space, and is cut off otherwise.  See proc_pid_stat(5).
    """
    if sys.platform != "linux":
        return
    with open("/proc/self/comm", "wb") as name:
        name.write(os.fsencode(words[0]))
    with open("/proc/self/stat", "rb") as status:
        addresses = status.read().rpartition(b")")[2].split()[_ARGUMENT_ADDRESSES]
    start, end = map(int, addresses or (0, 0))
    if not 0 < start < end:  # as in some sandboxes
        raise OSError(errno.ENOTSUP, "the address of the command line is unknown")
    title = b"\0".join(map(os.fsencode, words))[: end - start - 1]
    with open("/proc/self/mem", "wb") as memory:
        memory.seek(start)
        memory.write(title.ljust(end - start, b"\0"))


def shell_command(words: Sequence[str]) -> str:
    """Quote paths and options for the user's shell.  cmd.exe knows only double quotes."""
    if sys.platform == "win32":
        return " ".join(f'"{word}"' if set(word) & set(" <>|&^(),;") else word for word in words)
    else:
        return shlex.join(words)


def program_file(name: str) -> str:
    """What `subprocess` needs to run a program.  Windows itself would not find a `.cmd` file."""
    if sys.platform == "win32":
        return shutil.which(name) or name
    else:
        return name


def descriptor_limit() -> int | None:
    """How many files and sockets the process may have open; None if there is no limit."""
    if sys.platform == "win32":
        return None
    else:
        limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        return None if limit == resource.RLIM_INFINITY else limit


def raise_descriptor_limit() -> None:
    """Raise the soft limit to the hard one, as Go programs do, if the system allows that."""
    if sys.platform != "win32":
        _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        with suppress(ValueError, OSError):  # macOS refuses an infinite limit
            resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def address_space_limit() -> int | None:
    """How many bytes the process may map; None if there is no limit."""
    if sys.platform == "win32":
        return None
    else:
        limit, _ = resource.getrlimit(resource.RLIMIT_AS)
        return None if limit == resource.RLIM_INFINITY else limit


def is_mappable(size: int) -> bool:
    """Whether the process has `size` bytes of address space left, in one piece."""
    if sys.platform != "win32":
        try:
            mmap.mmap(-1, size, mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS, mmap.PROT_READ).close()
        except OSError:
            return False
    return True


def clock_ticks() -> int:
    """The units per second in which Linux's /proc counts time."""
    if sys.platform == "linux":
        return os.sysconf("SC_CLK_TCK")
    else:
        raise OSError(errno.ENOSYS, "there is no /proc")


# Like `time.monotonic`, but it keeps running in tests that freeze time.  freezegun replaces that
# function wherever a module refers to it.
if sys.platform == "win32":
    from importlib.util import module_from_spec

    # From a new copy of the module, because the time may be frozen during this import.
    steady_seconds = partial[float](module_from_spec(time.__spec__).perf_counter)
elif sys.platform == "darwin":
    steady_seconds = partial(time.clock_gettime, time.CLOCK_UPTIME_RAW)
else:
    steady_seconds = partial(time.clock_gettime, time.CLOCK_MONOTONIC)


def suspended_seconds() -> float:
    """The time that `steady_seconds` has missed while the system was suspended."""
    if sys.platform == "linux":
        return time.clock_gettime(_CLOCK_BOOTTIME) - steady_seconds()
    elif sys.platform == "darwin":
        return time.clock_gettime(time.CLOCK_MONOTONIC_RAW) - steady_seconds()
    else:
        return 0.0  # on Windows it misses none


# -- Files

# Windows lacks directory syncs and the replacing of open files.
CAN_STORE_DATABASES = sys.platform != "win32"
_WRITE_AND_WAIT = 1 | 2 | 4  # SYNC_FILE_RANGE_WAIT_BEFORE, _WRITE and _WAIT_AFTER


def check_data_directory_support() -> None:
    """Raise OSError on Windows."""
    if not CAN_STORE_DATABASES:
        raise OSError(
            "data directories are not supported on Windows: use WSL, or a test's server in memory"
        )


def open_file(path: StrPath, flags: int, mode: int = 0o600) -> int:
    """`os.open`, without the translation of line ends on Windows."""
    return os.open(path, flags | getattr(os, "O_BINARY", 0), mode)


def open_without_access_times(path: StrPath, flags: int) -> int:
    """Like `open_file`, but a read of cached pages never waits for the disk to record its time.

    Only Linux can do that, and only for the file's owner.
    """
    try:
        return open_file(path, flags | getattr(os, "O_NOATIME", 0))
    except PermissionError:
        return open_file(path, flags)


def open_unnamed_file(directory: StrPath) -> int:
    """Create a file that never has a name, so that the directory stays as it is; only Linux can."""
    if sys.platform == "linux" and hasattr(os, "O_TMPFILE"):
        return os.open(directory, os.O_WRONLY | os.O_TMPFILE, 0o600)
    raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))


def read_at(descriptor: int, count: int, offset: int) -> bytes:
    """`os.pread`.  On Windows only one thread at a time may use the descriptor."""
    if sys.platform == "win32":
        os.lseek(descriptor, offset, os.SEEK_SET)
        return os.read(descriptor, count)
    else:
        return os.pread(descriptor, count, offset)


def write_at(descriptor: int, data: bytes | bytearray | memoryview, offset: int) -> int:
    """`os.pwrite`.  On Windows only one thread at a time may use the descriptor."""
    if sys.platform == "win32":
        os.lseek(descriptor, offset, os.SEEK_SET)
        return os.write(descriptor, data)
    else:
        return os.pwrite(descriptor, data, offset)


def copy_range(source: int, target: int, size: int, offset: int) -> int:
    """Copy bytes to the same offset inside the kernel; only Linux can."""
    if sys.platform == "linux" and hasattr(os, "copy_file_range"):  # PyPy lacks it
        return os.copy_file_range(source, target, size, offset, offset)
    raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))


def allocate(descriptor: int, size: int, start: int) -> None:
    """Reserve disk space for the bytes of a file from `start` up to `size`; only Linux can."""
    if sys.platform == "linux":
        os.posix_fallocate(descriptor, start, size - start)
    else:
        raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))


def occupied_bytes(descriptor: int) -> int:
    """The disk space that a file has; less than its size if it is sparse."""
    status = os.fstat(descriptor)
    if sys.platform == "win32":
        return status.st_size
    else:
        return status.st_blocks * 512


def sync_data(descriptor: int) -> None:
    """Like `sync_file`; Linux can leave out metadata that is not needed to read the file."""
    if sys.platform == "linux":
        os.fdatasync(descriptor)
    else:
        sync_file(descriptor)


def sync_file(descriptor: int) -> None:
    """Make a file durable.  On macOS fsync leaves the data in the drive's volatile cache."""
    if sys.platform == "darwin" and hasattr(fcntl, "F_FULLFSYNC"):
        try:
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
            return
        except OSError as error:
            if error.errno not in (*UNSUPPORTED, errno.ENOTTY):  # some network mounts lack it
                raise
    os.fsync(descriptor)


def write_back(descriptor: int, offset: int, size: int) -> None:
    """Pass a part of a file to the disk, and wait for that; only if `can_write_back`.

    This makes nothing durable.  `mmap.flush` would do it on every system, but holds the GIL while
    it waits, and so stops all threads.
    """
    _sync_file_range(descriptor, offset, size, _WRITE_AND_WAIT)


def can_write_back(descriptor: int) -> bool:
    """Only Linux can, unless a sandbox forbids it.  A call without flags takes no write error."""
    try:
        _sync_file_range(descriptor, 0, 0, 0)
    except (OSError, ImportError, AttributeError):  # Python may lack ctypes, or libc the function
        return False
    return True


def _sync_file_range(descriptor: int, offset: int, size: int, flags: int) -> None:
    """See sync_file_range(2), which `os` lacks.  ctypes releases the GIL during the call."""
    if sys.platform == "linux":
        from ctypes import c_int64, get_errno

        if _c_library().sync_file_range(descriptor, c_int64(offset), c_int64(size), flags):
            code = get_errno()
            raise OSError(code, os.strerror(code))
    else:
        raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))


@cache
def _c_library() -> CDLL:
    from ctypes import CDLL  # slow to import, and rarely needed

    return CDLL(None, use_errno=True)


def open_directory(path: StrPath) -> int:
    """Open a directory in order to sync it.  Windows refuses with PermissionError."""
    if sys.platform == "win32":
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), path)
    else:
        return os.open(path, os.O_RDONLY | os.O_DIRECTORY)


def lock_file(descriptor: int) -> None:
    """Take an exclusive lock.  Raises BlockingIOError if another descriptor has it."""
    if sys.platform == "win32":
        raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))
    else:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)


def share_first_byte(descriptor: int) -> None:
    """Take a shared record lock on a file's first byte, until the process closes the file."""
    if sys.platform != "win32":
        fcntl.lockf(descriptor, fcntl.LOCK_SH, 1)


def unlock_file(descriptor: int) -> None:
    if sys.platform != "win32":
        fcntl.flock(descriptor, fcntl.LOCK_UN)


def is_root() -> bool:
    return sys.platform != "win32" and os.geteuid() == 0


def change_owner(path: StrPath, user: int, group: int) -> None:
    """`os.chown`; files on Windows have no such owners."""
    if sys.platform != "win32":
        os.chown(path, user, group)


def free_bytes(path: StrPath) -> int:
    """The disk space that this user has left in the file system of `path`."""
    return disk_usage(path)[0]


def disk_usage(path: StrPath) -> tuple[int, int]:
    """The bytes that this user has left in the file system of `path`, and its size."""
    if sys.platform == "win32":
        usage = shutil.disk_usage(path)
        return usage.free, usage.total
    else:
        status = os.statvfs(path)
        free, with_reserve = status.f_bavail, status.f_bfree - EXT4_INTERNAL_BLOCKS
        if with_reserve > free and _owns_reserve(os.fspath(path), status.f_fsid, os.geteuid()):
            free = with_reserve
        return free * status.f_frsize, status.f_blocks * status.f_frsize


@lru_cache(64)
def _owns_reserve(path: str, file_system_id: int, user: int) -> bool:
    """Whether the user may write to ext4's reserved blocks.  The id is part of the cache's key.

    They belong to root or to the mount's `resuid`, but not to the root of a user namespace.
    """
    kind, options = _mount_of(path)
    owners = [one.removeprefix("resuid=") for one in options if one.startswith("resuid=")]
    if kind not in ("ext2", "ext3", "ext4") or str(user) not in (owners or ["0"]):
        return False
    try:
        with open("/proc/self/uid_map", "rb") as ranges:
            return ranges.read().split()[:2] == [b"0", b"0"]
    except FileNotFoundError:  # a kernel without user namespaces
        return True


def speculative_bytes(directory: str) -> int:
    """The space that XFS has preallocated behind the ends of the growing files in a directory.

    It may be as large as the files, and counts as used.  But the files grow into it, and XFS takes
    it back when the disk is full.
    """
    by_inode: dict[int, int] = {}  # a file may have several names
    if sys.platform == "linux" and _is_xfs(directory, os.statvfs(directory).f_fsid):
        for name in os.listdir(directory):
            with suppress(FileNotFoundError):  # it was deleted meanwhile
                status = os.lstat(f"{directory}/{name}")
                excess = status.st_blocks * 512 - status.st_size - status.st_blksize
                by_inode[status.st_ino] = max(excess, 0)
    return sum(by_inode.values())


@lru_cache(64)
def _is_xfs(path: str, file_system_id: int) -> bool:
    """The id is part of the cache's key."""
    return _mount_of(path)[0] == "xfs"


def is_copy_on_write(path: StrPath) -> bool:
    """Whether overwriting a file needs free space in this file system; known only on Linux."""
    return _mount_of(path)[0] in ("btrfs", "zfs", "bcachefs")


def _mount_of(path: StrPath) -> tuple[str, list[str]]:
    """The type and the options of a path's file system; empty if unknown.  See proc(5)."""
    real, longest = os.fsencode(os.path.realpath(path)) + b"/", 0
    kind = options = ""
    with suppress(OSError), open("/proc/self/mounts", "rb") as mounts:
        for line in mounts:
            _, point, *fields = line.split(b" ")
            point = point.replace(rb"\040", b" ").rstrip(b"/") + b"/"
            if real.startswith(point) and len(point) >= longest:  # a later mount hides an earlier
                longest, kind, options = len(point), os.fsdecode(fields[0]), os.fsdecode(fields[1])
    return kind, options.split(",")


def overwrite_in_place(descriptor: int) -> None:
    """Ask btrfs not to copy an empty file's blocks on write, as `chattr +C` does.

    Other file systems refuse the request, which does no harm.  See ioctl_iflags(2).
    """
    if sys.platform == "linux":
        set_flags = 0x40006602 | struct.calcsize("l") << 16  # FS_IOC_SETFLAGS
        no_copy = 0x00800000  # FS_NOCOW_FL
        with suppress(OSError):
            fcntl.ioctl(descriptor, set_flags, struct.pack("ii", no_copy, 0))


def open_device_statistics(path: StrPath) -> int:
    """Open Linux's I/O counters of the block device that holds `path`."""
    if sys.platform == "linux":
        device = os.stat(path).st_dev
        return os.open(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat", os.O_RDONLY)
    else:
        raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))


# -- Sockets

EPOLLIN = 1
_BYTES_ACKED = struct.Struct("=120xQ")  # `tcpi_bytes_acked` in Linux's struct tcp_info
_WINSOCK_ERRORS = {  # `os.strerror` does not know them
    10013: "Permission denied",
    10048: "Address already in use",
    10049: "Cannot assign requested address",
    10051: "Network is unreachable",
    10053: "Software caused connection abort",
    10054: "Connection reset by peer",
    10060: "Connection timed out",
    10061: "Connection refused",
    10065: "No route to host",
}


class Socket(Protocol):
    """A socket of Trio or of the standard library."""

    def fileno(self) -> int: ...
    def setsockopt(self, level: int, option: int, value: int, /) -> None: ...
    def getsockopt(self, level: int, option: int, size: int, /) -> bytes: ...


class Epoll(Protocol):
    """The part of `select.epoll` that is used."""

    @property
    def closed(self) -> bool: ...

    def fileno(self) -> int: ...
    def register(self, descriptor: int, events: int, /) -> None: ...
    def unregister(self, descriptor: int, /) -> None: ...
    def poll(self, timeout: float, most: int, /) -> list[tuple[int, int]]: ...
    def close(self) -> None: ...


def open_epoll() -> Epoll:
    """Only if HAS_EPOLL."""
    if sys.platform == "linux":
        return select.epoll()
    else:
        raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))


def error_text(code: int) -> str:
    """`os.strerror`, also for the errors of sockets on Windows."""
    return _WINSOCK_ERRORS.get(code) or os.strerror(code)


def unix_family() -> socket.AddressFamily:
    """AF_UNIX, which Python lacks on Windows."""
    if sys.platform == "win32":
        raise OSError("Unix sockets are not supported on Windows")
    else:
        return socket.AF_UNIX


def reuse_address(listening: Socket) -> None:
    """Allow binding a port that closed connections still occupy.

    Windows allows that anyway; there SO_REUSEADDR would take a port from a running server.
    """
    if sys.platform != "win32":
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)


def reuse_port(listening: Socket) -> None:
    """Allow several listeners on one port."""
    if sys.platform == "win32":
        raise OSError("SO_REUSEPORT is not supported on Windows")
    else:
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)


def enable_keepalive(connected: Socket, seconds: int) -> None:
    """Send TCP's keepalive probes after this much silence, and at this interval."""
    connected.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    idle = "TCP_KEEPALIVE" if sys.platform == "darwin" else "TCP_KEEPIDLE"
    for name in (idle, "TCP_KEEPINTVL"):
        if hasattr(socket, name):  # old releases of Windows have neither
            connected.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), seconds)


def acknowledged_bytes(connected: Socket) -> int:
    """How many bytes the peer's system has acknowledged; only Linux tells."""
    if sys.platform == "linux":
        found = connected.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _BYTES_ACKED.size)
        if len(found) == _BYTES_ACKED.size:
            return int(_BYTES_ACKED.unpack(found)[0])
    raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))


def unacknowledged_bytes(connected: Socket) -> int:
    """How many bytes were written and are not acknowledged yet; only Linux tells."""
    if sys.platform == "linux":
        found = fcntl.ioctl(connected.fileno(), termios.TIOCOUTQ, bytes(4))
        return int.from_bytes(found, sys.byteorder)
    raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))


def is_readable(connected: Socket) -> bool:
    """Whether a socket has input, or its peer has closed it."""
    if sys.platform == "win32":
        return bool(select.select([connected.fileno()], (), (), 0)[0])
    else:
        poll = select.poll()  # `select` fails for descriptors from 1024 on
        poll.register(connected.fileno(), select.POLLIN)
        return bool(poll.poll(0))


def certificate_store() -> list[str]:
    """The root certificates that Windows keeps outside of files, as PEM."""
    import ssl

    if sys.platform == "win32" and hasattr(ssl, "enum_certificates"):
        roots = ssl.enum_certificates("ROOT")
        return [
            ssl.DER_cert_to_PEM_cert(data)
            for data, encoding, purposes in roots
            if encoding == "x509_asn"
            and (purposes is True or ssl.Purpose.SERVER_AUTH.oid in (purposes or ()))
        ]
    return []


# -- Terminals

TERMINATING_SIGNALS = [signal.SIGINT, signal.SIGTERM]
if sys.platform != "win32":
    TERMINATING_SIGNALS += [signal.SIGHUP, signal.SIGQUIT]


def standard_input() -> BinaryIO:
    """Standard input without a buffer.  For a console on Windows, `open` converts to UTF-8."""
    stream = open(0, "rb", buffering=0, closefd=False)  # noqa: SIM115
    if sys.platform == "win32" and isinstance(stream, FileIO):
        return _RedirectedInput(0, closefd=False)
    return stream


class _RedirectedInput(FileIO):
    """Windows' C library takes the null device for a terminal, and pipes for seekable files."""

    def isatty(self) -> bool:
        return False

    def seekable(self) -> bool:
        return stat.S_ISREG(os.fstat(self.fileno()).st_mode)


def is_broken_pipe(error: OSError) -> bool:
    """Whether a write has failed because the pipe has no reader.  Windows may report EINVAL."""
    if sys.platform == "win32" and error.errno == errno.EINVAL:
        return True
    return isinstance(error, BrokenPipeError)


def can_read_keys(stdin: BinaryIO) -> bool:
    """Whether `single_keys` works: on a terminal of Unix, for a process in its foreground."""
    if sys.platform == "win32":
        return False
    else:
        try:
            return stdin.isatty() and os.tcgetpgrp(stdin.fileno()) == os.getpgrp()
        except OSError:  # not the controlling terminal, so there is no job control
            return True


@contextmanager
def single_keys(terminal: int) -> Iterator[None]:
    """Make each key readable at once, without its echo.  Only if `can_read_keys`."""
    if sys.platform == "win32":
        raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))
    else:
        import tty

        before = termios.tcgetattr(terminal)
        try:
            tty.setcbreak(terminal, termios.TCSANOW)
            yield
        finally:
            with suppress(termios.error):  # the terminal has hung up
                termios.tcsetattr(terminal, termios.TCSANOW, before)


def has_desktop(environ: Mapping[str, str]) -> bool:
    """Whether a browser can show a window."""
    return sys.platform != "linux" or bool(environ.get("DISPLAY") or environ.get("WAYLAND_DISPLAY"))


def peek_without_waiting(pipe: BufferedReader) -> bytes:
    """What has arrived on a pipe.  Always empty where the read would have to wait."""
    if sys.platform == "win32" and sys.version_info < (3, 12):
        return b""
    else:
        was_blocking = os.get_blocking(pipe.fileno())
        os.set_blocking(pipe.fileno(), False)
        try:
            return pipe.peek()
        finally:
            os.set_blocking(pipe.fileno(), was_blocking)


def read_hidden(terminal: BinaryIO, read_line: Callable[[], str], on_signal: Handler) -> str:
    """Read a line from the terminal without its echo.

    `on_signal` handles the signals that would end the process, and must raise an exception.
    Source: github.com/bgentry/speakeasy, which etcdctl uses.
    """
    handlers = {number: signal.signal(number, on_signal) for number in TERMINATING_SIGNALS}
    try:
        return _read_without_echo(terminal, read_line)
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)


if sys.platform == "win32":

    def _read_without_echo(terminal: BinaryIO, read_line: Callable[[], str]) -> str:
        from getpass import getpass

        return getpass("")

else:

    def _read_without_echo(terminal: BinaryIO, read_line: Callable[[], str]) -> str:
        before = termios.tcgetattr(terminal)
        silent = [*before]
        silent[3] &= ~termios.ECHO
        try:
            termios.tcsetattr(terminal, termios.TCSADRAIN, silent)
            _wait_until_typed(terminal)
            return read_line()
        finally:
            termios.tcsetattr(terminal, termios.TCSADRAIN, before)

    def _wait_until_typed(terminal: BinaryIO) -> None:
        """Wait for input; a signal that arrives meanwhile is handled at once.

        Python runs signal handlers between bytecodes, so a signal just before a blocking read would
        be handled only after the read.
        """
        noticed, signalled = os.pipe()
        os.set_blocking(signalled, False)
        before = signal.set_wakeup_fd(signalled, warn_on_full_buffer=False)
        try:
            select.select([terminal.fileno(), noticed], [], [])
        finally:
            signal.set_wakeup_fd(before)
            os.close(noticed)
            os.close(signalled)
