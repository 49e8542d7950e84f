"""`member/snap/db`: a second name for the database, for programs that were written for etcd.

Cluster managers take that file as the sign that a member has data, and scripts copy it as a backup.
It is a hard link, because `cp -a`, `rsync -a`, `tar` and `kubectl cp` would not follow a symbolic
one.  The member never reads data through the link, and runs without it if it cannot be made.

Invariant: unless a copy or a crash has separated the two, the link is the current database, or
holds PLACEHOLDER while there is none.  A separate database under that name is a *spare*.  It may be
the only one, so it is set aside only once the member has a database.  All functions block.
"""

import errno
import re
from contextlib import closing, suppress
from itertools import count
from pathlib import Path

from trioetcd.actors.backend.lmdb_format import MAGIC
from trioetcd.actors.wal.disk import Disk, RealDisk, write_file
from trioetcd.wire.support.durable_files import link_file, replace_file
from trioetcd.wire.support.log import Log

FILE_NAME = "db.lmdb"  # etcd's `db` is a bbolt file, which must not be mistaken for this one
LINK_NAME = "db"
UNUSED_NAME = "db.unused"  # a different file that was found in the place of the link
# Not empty, because bbolt turns an empty file into a database when it opens it.
PLACEHOLDER = b"trioetcd is replacing a damaged database\n"
MISSING_WARNING = "cannot create member/snap/db; a cluster manager may take this member for empty"
HOW_TO_USE = (  # a spare
    f"if it is this member's database and no peer has the data, rename it to {FILE_NAME} while the "
    "member is stopped, but first move away any file that has that name; a foreign file, such as "
    "the database of a restore, would undo acknowledged writes"
)

_TEMPORARY_NAME = "db.link"
_SPARE_NAME = re.compile(rf"{LINK_NAME}|{re.escape(UNUSED_NAME)}(\.[1-9][0-9]*)?")
_HEAD_BYTES = 128 << 10  # includes both meta pages, which change with every commit
_MAGIC_FIELD = slice(16, 20)  # in both formats, after the header of the first page
_LMDB, _BOLT = MAGIC.to_bytes(4, "little"), (0xED0CDAED).to_bytes(4, "little")


class NotLinked(OSError):
    """The link could not be made, and no file has its name."""


# -- What has the name of the link


def is_foreign(disk: Disk, directory: str) -> bool:
    """Whether another program has written `db`, usually etcd.  Raises OSError."""
    names = disk.list(directory)
    if LINK_NAME not in names:
        return False
    head = _head(disk, f"{directory}/{LINK_NAME}")
    if head[_MAGIC_FIELD] == _BOLT:
        return True
    if head[_MAGIC_FIELD] == _LMDB or head == PLACEHOLDER:
        return False
    # The link shares any damage of the database, and `kubectl cp` turns a link into an empty file.
    if FILE_NAME in names:
        return head not in (b"", _head(disk, f"{directory}/{FILE_NAME}"))
    return not any(name.startswith(FILE_NAME) for name in names)


def is_other_database(disk: Disk, directory: str, name: str = LINK_NAME) -> bool:
    """Whether a file is a trioetcd database with other contents than `db.lmdb`.  Raises OSError."""
    head = _head(disk, f"{directory}/{name}")
    return head[_MAGIC_FIELD] == _LMDB and head != _head(disk, f"{directory}/{FILE_NAME}")


def spares(disk: Disk, directory: str) -> list[str]:
    """The paths of the spares, including those that were set aside.  Raises OSError."""
    names = filter(_SPARE_NAME.fullmatch, sorted(disk.list(directory)))
    return [f"{directory}/{name}" for name in names if is_other_database(disk, directory, name)]


def _head(disk: Disk, path: str) -> bytes:
    """The beginning of a file; empty if the file is missing, or its sectors cannot be read."""
    try:
        file = disk.open(path)
    except FileNotFoundError:
        return b""
    with closing(file):
        try:
            return file.read(0, _HEAD_BYTES)
        except OSError as error:
            if error.errno != errno.EIO:
                raise
            return b""


# -- Changing the link


def create(directory: Path, log: Log, *, is_damaged: bool = False) -> None:
    """Link the database, and set aside another file that has the name.

    Not durable before the directory is synced.  Raises OSError.
    """
    disk, link, database = RealDisk(), directory / LINK_NAME, directory / FILE_NAME
    if not is_damaged and _is_same_file(link, database):
        return
    if _head(disk, str(link)) not in (b"", PLACEHOLDER, _head(disk, str(database))):
        _set_aside(link, log)
    _point(link, None if is_damaged else database)


def _set_aside(link: Path, log: Log) -> None:
    paths = (link.with_name(UNUSED_NAME + f".{number}" * (number > 1)) for number in count(1))
    unused = next(path for path in paths if not path.exists() or _is_same_file(path, link))
    link_file(link, unused, link.with_name(_TEMPORARY_NAME))
    log.warning(
        "member/snap/db was a different copy of a database, which the member does not use; keep "
        "the copy until you have checked that the member serves all of your data",
        moved_to=str(unused),
    )


def replace_spare(directory: Path, log: Log) -> None:
    """Link a received database in place of a spare, whose copies would be outdated backups."""
    try:
        if is_other_database(RealDisk(), str(directory)):
            create(directory, log)
    except OSError as error:  # the next startup tries again
        log.warning(MISSING_WARNING, error=str(error))


def use_as_database(directory: Path) -> None:
    """Make `db` the database.  Not durable before the directory is synced.  Raises OSError."""
    link, database = directory / LINK_NAME, directory / FILE_NAME
    try:
        link_file(link, database, directory / _TEMPORARY_NAME)
    except OSError:  # the file system may have no hard links
        replace_file(link, database)


def replace_etcds_database(directory: Path) -> None:
    """Link the database in place of the one that it was converted from.  Raises OSError."""
    with suppress(NotLinked):  # the startup tries again, and reports the error
        _point(directory / LINK_NAME, directory / FILE_NAME)


def create_first(directory: Path) -> None:
    """Link a new database, for a manager that looks before the member's first startup."""
    with suppress(OSError):  # that startup tries again, and reports the error
        (directory / LINK_NAME).hardlink_to(directory / FILE_NAME)


def follow(database: Path, successor: Path | None, log: Log) -> None:
    """Move the link from `database` to the file that will replace it, or to the placeholder.

    Creates no link: an operator may have removed it for an earlier release.  Raises OSError only if
    the present link cannot be examined, or can be neither moved nor removed.
    """
    link = database.with_name(LINK_NAME)
    if not link.exists():
        return
    if _is_same_file(link, database) or _head(RealDisk(), str(link)) == PLACEHOLDER:
        try:
            _point(link, successor)
        except NotLinked as error:  # the next startup tries again
            log.warning(MISSING_WARNING, error=f"{link}: {error.strerror}")


def delete_leftover(file: Path) -> None:
    """Delete a file, and take the link back if it has followed to that file.  Raises OSError."""
    link, database = file.with_name(LINK_NAME), file.with_name(FILE_NAME)
    if file.name != _TEMPORARY_NAME and _is_same_file(link, file) and database.exists():
        _point(link, database)
    file.unlink(missing_ok=True)


def _point(link: Path, database: Path | None) -> None:
    """Replace the link in one step, so that a manager never finds it missing.  Raises OSError."""
    temporary = link.with_name(_TEMPORARY_NAME)
    try:
        if database is None:
            temporary.unlink(missing_ok=True)  # a crash may have left a link to the database
            write_file(RealDisk(), str(link), str(temporary), [PLACEHOLDER])
        else:
            link_file(database, link, temporary)
    except OSError as error:
        link.unlink(missing_ok=True)  # its copies would be outdated backups
        raise NotLinked(error.errno, error.strerror, str(link)) from error


def _is_same_file(one: Path, other: Path) -> bool:
    try:
        return one.samefile(other)
    except FileNotFoundError:
        return False
