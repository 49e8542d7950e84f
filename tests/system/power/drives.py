"""Real file systems in image files, which can lose their power.  Needs root.

An image holds what its file system has sent to the device, but not the page cache above it.  So a
clone of the image, which XFS makes in one step, is the device after a power cut.  No file system is
frozen or shut down.  The volatile cache of a real drive is not modelled.
"""

import ctypes
import itertools
import os
import random
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.prerequisites import missing, require_program

POOL_BYTES, DRIVE_BYTES = 16 << 30, 2 << 30  # sparse
PAGE_BYTES = 4096
# Without `noauto_da_alloc`, ext4 would hide a missing sync before a rename.
MOUNT_OPTIONS = {"ext4": "noauto_da_alloc,noinit_itable", "xfs": "nouuid", "btrfs": "nodiscard"}
# What the kernel has written back by itself.  "everything" is what a killed process leaves.
WRITEBACKS = ("nothing", "metadata", "some-pages", "everything")
_START_WRITE, _WAIT = 2, 4  # flags of sync_file_range(2)


def _run(*words: object) -> None:
    subprocess.run(list(map(str, words)), check=True, stdout=subprocess.DEVNULL)


def _format(image: Path, size: int, kind: str) -> None:
    with image.open("xb") as file:
        file.truncate(size)
    _run(require_program(f"mkfs.{kind}"), "-q", image)


@contextmanager
def _mounted(image: Path, path: Path, kind: str) -> Iterator[None]:
    path.mkdir(parents=True, exist_ok=True)
    try:
        _mount(image, path, kind)
    except subprocess.CalledProcessError:
        missing(f"the right to mount {kind} from a loop device")
    try:
        yield
    finally:
        _run("umount", "--lazy", path)  # a failed test may have left files open


def _mount(image: Path, path: Path, kind: str) -> None:
    _run("mount", "-o", f"loop,{MOUNT_OPTIONS[kind]}", image, path)


@contextmanager
def open_drive(folder: Path, kind: str, rng: random.Random) -> Iterator[Drive]:
    """Mount a new file system at `folder/drive`."""
    pool = folder / "pool"
    _format(folder / "pool.img", POOL_BYTES, "xfs")
    try:
        with _mounted(folder / "pool.img", pool, "xfs"):
            _format(pool / "image", DRIVE_BYTES, kind)
            with _mounted(pool / "image", folder / "drive", kind):
                yield Drive(folder / "drive", pool / "image", kind, rng)
    finally:
        (folder / "pool.img").unlink()


class Drive:
    def __init__(self, path: Path, image: Path, kind: str, rng: random.Random) -> None:
        self.path = path
        self._image = image
        self._kind = kind
        self._rng = rng
        self._numbers = itertools.count()

    def settle(self) -> None:
        _run("sync", "--file-system", self.path)

    def capture(self, writeback: str) -> Path:
        """Return an image of the device as a power cut would leave it now."""
        if writeback == "everything":
            self.settle()
        elif writeback != "nothing":
            if writeback == "some-pages":
                self._write_some_pages()
            with (self.path / "neighbour").open("ab") as file:
                file.write(b"x")
            _run("sync", self.path / "neighbour")  # commits the journal
        clone = self._image.with_name(str(next(self._numbers)))
        _run("cp", "--reflink=always", self._image, clone)
        return clone

    def boot(self, image: Path) -> None:
        """Mount a captured image in place of the present one, on which no file may be open."""
        _run("umount", self.path)
        self._image.unlink()
        self._image = image
        _mount(image, self.path, self._kind)

    def _write_some_pages(self) -> None:
        sync_range = ctypes.CDLL(None).sync_file_range
        sync_range.argtypes = ctypes.c_int, ctypes.c_int64, ctypes.c_int64, ctypes.c_uint
        for folder, _, names in os.walk(self.path):
            for name in names:
                with suppress(FileNotFoundError), open(f"{folder}/{name}", "rb") as file:
                    for offset in range(0, os.fstat(file.fileno()).st_size, PAGE_BYTES):
                        if self._rng.random() < 0.5:
                            assert not sync_range(file.fileno(), offset, PAGE_BYTES, _START_WRITE)
                    assert not sync_range(file.fileno(), 0, 0, _WAIT)
