"""Log file that is renamed and begun anew at a size limit, as etcd does with lumberjack.

`etcd.log` becomes `etcd-2026-01-02T03-04-05.678.log`, with `.gz` behind if it is compressed.
Source: gopkg.in/natefinch/lumberjack.v2.
"""

from __future__ import annotations

import datetime
import gzip
import os
import re
import shutil
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from trioetcd.server.config.log import Rotation
from trioetcd.wire.support.file_replacement import copy_access, create_file

_STAMP = "%Y-%m-%dT%H-%M-%S"
_STAMPED = r"\d{4}-\d\d-\d\dT\d\d-\d\d-\d\d\.\d{3}"


class RotatingFile:
    """Appends whole lines to a file; a line that would exceed the limit begins a new file."""

    def __init__(
        self,
        path: Path,
        rotation: Rotation,
        now: Callable[[], datetime.datetime],
        beside: Callable[[Callable[[], None]], None],
    ) -> None:
        """`now` returns the time in UTC; `beside` runs a function that takes seconds.

        Raises:
            OSError: the file cannot be written to.
        """
        self._path = path
        self._rotation = rotation
        self._now = now
        self._beside = beside
        self._file = open(path, "ab")  # noqa: SIM115
        self._size = os.fstat(self._file.fileno()).st_size

    def write(self, text: str) -> int:
        data = text.encode()
        if self._size and self._size + len(data) > self._rotation.max_bytes:
            # The file grows past its limit, which is better than a lost line.
            with suppress(OSError):
                self._rotate()
        self._file.write(data)
        self._size += len(data)
        return len(text)

    def flush(self) -> None:
        self._file.flush()

    def isatty(self) -> bool:
        return False

    def close(self) -> None:
        self._file.close()

    def _rotate(self) -> None:
        now = self._now()
        aside = self._aside(now)
        os.replace(self._path, aside)
        os.close(create_file(self._path))
        copy_access(aside, self._path)
        full, self._file = self._file, open(self._path, "ab")  # noqa: SIM115
        self._size = 0
        full.close()
        self._beside(lambda: self._tidy(aside, now))

    def _tidy(self, aside: Path, now: datetime.datetime) -> None:
        with suppress(OSError):  # perhaps an earlier call has deleted it already
            if self._rotation.compress:
                _compress(aside)
            self._forget(now)

    def _aside(self, now: datetime.datetime) -> Path:
        shown = now.astimezone() if self._rotation.local_time else now
        stamp = f"{shown.strftime(_STAMP)}.{shown.microsecond // 1000:03}"
        return self._path.with_name(f"{self._path.stem}-{stamp}{self._path.suffix}")

    def _forget(self, now: datetime.datetime) -> None:
        """Delete rotated files beyond the number or the age allowed; their names sort by time."""
        stem, suffix = re.escape(self._path.stem), re.escape(self._path.suffix)
        ours = re.compile(rf"{stem}-{_STAMPED}{suffix}(\.gz)?")
        files = sorted(self._path.parent.iterdir(), reverse=True)
        backups = [path for path in files if ours.fullmatch(path.name)]
        for place, path in enumerate(backups):
            too_many = 0 < self._rotation.max_backups <= place
            with suppress(OSError):
                age = now.timestamp() - path.stat().st_mtime
                if too_many or 0 < self._rotation.max_age < age:
                    path.unlink()


def _compress(path: Path) -> None:
    """Compress a file; the plain one is deleted last, so an interruption loses nothing."""
    packed = path.with_name(f"{path.name}.gz")
    with (
        open(path, "rb") as plain,
        open(create_file(packed), "wb") as file,
        gzip.open(file, "wb") as writing,
    ):
        shutil.copyfileobj(plain, writing)
    copy_access(path, packed)
    path.unlink()
