"""Files, their syncs and locks, and disk space, on each operating system."""

import errno
import os
import shutil
import struct
import sys
from contextlib import suppress
from functools import cache, lru_cache
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ctypes import CDLL

if sys.platform != "win32":
    import fcntl

EXT4_INTERNAL_BLOCKS = 4096  # at most; ext4 reports them as free, but not even root gets them
CAN_LINK_SCRIPTS = sys.platform != "win32"  # there a symbolic link needs a privilege
UNSUPPORTED = (errno.EOPNOTSUPP, errno.ENOTSUP, errno.EINVAL, errno.ENOSYS)  # by a file system
type StrPath = str | os.PathLike[str]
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
    if sys.platform == "linux" and hasattr(os, "copy_file_range"):  # conda-forge's Python lacks it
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
    except OSError, ImportError, AttributeError:  # Python may lack ctypes, or libc the function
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


def user_id() -> int:
    """The ID of this process's user.  Windows has no such IDs, and refuses with OSError."""
    if sys.platform == "win32":
        raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))
    else:
        return os.getuid()


def groups_of(user: str, own_group: int) -> list[int]:
    """`os.getgrouplist`; Windows refuses with OSError."""
    if sys.platform == "win32":
        raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))
    else:
        return os.getgrouplist(user, own_group)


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
