"""Lets a copy of a member's database be read wherever a snapshot file is expected, as with etcd."""

import os.path
import shutil
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from trioetcd.actors.backend.database_link import LINK_NAME
from trioetcd.actors.backend.engine import Engine
from trioetcd.actors.backend.lmdb_engine import FILE_NAME, LMDBEngine, UnusableDatabase
from trioetcd.actors.backend.lmdb_format import MAGIC
from trioetcd.actors.bolt.snapshot_contents import buckets_of
from trioetcd.actors.bolt.writer import BoltWriter
from trioetcd.actors.wal.disk import RealDisk
from trioetcd.server.offline.errors import DataDirError, NoTemporarySpace
from trioetcd.wire.net.network import reason
from trioetcd.wire.version import STORAGE_VERSION

MAGIC_OFFSET = 16  # of the number that tells LMDB from bbolt, after the header of the first page


@contextmanager
def in_etcd_format(path: str, on_spare: Callable[[Path], None]) -> Iterator[str]:
    """The path of a file in etcd's format: `path`, or a temporary conversion if it is a db.lmdb.

    Like a copy of etcd's own database, the conversion has no digest.  `member/snap/db`, which
    scripts for etcd name, stands for the db.lmdb in that directory even if the link is missing.
    If a copy of the directory has left one of the two names empty, it stands for the other.
    `on_spare` gets `db` if that stands in, because it may be a foreign or an older database.

    Raises:
        DataDirError: the database is damaged, or there is no space to convert it.
    """
    file = Path(path)
    if file.name == "db" and not os.path.exists(file):
        file = file.with_name(FILE_NAME)
    elif file.name in (LINK_NAME, FILE_NAME) and os.path.isfile(file) and not file.stat().st_size:
        file = file.with_name(FILE_NAME if file.name == LINK_NAME else LINK_NAME)
        if file.name == LINK_NAME and file.exists():
            on_spare(file)
    if not _is_lmdb(file):
        yield path
        return
    with ExitStack() as stack:
        try:
            directory = Path(stack.enter_context(TemporaryDirectory(prefix="trioetcd-")))
            # Opening a database creates a lock file next to it, and may write to it.
            shutil.copyfile(file, directory / FILE_NAME)
            _convert(directory, directory / "db")
        except UnusableDatabase as error:
            text = str(error).replace(str(directory / FILE_NAME), str(file))
            raise DataDirError(text) from error
        except OSError as error:
            raise NoTemporarySpace(f"cannot convert {file}: {reason(error)}") from error
        yield str(directory / "db")


def _is_lmdb(file: Path) -> bool:
    """False also for a path that is missing or forbidden, which the caller reports itself."""
    try:
        with closing(RealDisk().open(str(file))) as source:
            return source.read(MAGIC_OFFSET, 4) == MAGIC.to_bytes(4, "little")
    except FileNotFoundError, NotADirectoryError, IsADirectoryError, PermissionError:
        return False


def _convert(directory: Path, output: Path) -> None:
    """Syncs both temporary files, since only a sync reports that their writes have failed."""
    with (
        closing(LMDBEngine(directory, fsync=False)) as engine,
        closing(RealDisk().create(str(output), 0)) as file,
        closing(_bolt_pages(engine)) as pages,
    ):
        engine.sync()
        for page in pages:
            file.write(page)
        file.datasync()


def _bolt_pages(engine: Engine) -> Generator[bytes]:
    """The database as a file in etcd's format, in pieces and without a digest."""
    with closing(engine.snapshot()) as snapshot:
        writer = BoltWriter(lambda: buckets_of(snapshot, STORAGE_VERSION))
        for _ in writer.layout():
            pass
        yield from writer.pages()
