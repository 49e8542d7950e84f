"""What interrupted work can leave in a member's directories, and what a startup does with it.

Every operation writes under a temporary name, and renames its result last.  So the name alone
says what was interrupted, and `LEFTOVERS` has a row for each such name.  A file without a row is
never touched.  The table is pure; `cleanup.py` acts on it.
"""

from __future__ import annotations

import os.path
from collections.abc import Callable, Iterator
from enum import Enum
from fnmatch import fnmatchcase
from typing import NamedTuple

MOVING = ".moving"  # suffix of a directory that will replace another; see `util migrate`
RESTORING = "member.part"  # inside the data directory, so that its rename stays on one file system

_DATA = "{snap}", "{member}/wal"
_RESTORE_AGAIN = (
    "a restore into {root} was interrupted, or is still running: once it has ended, stop the "
    "service that restarts this member, move {made} away and restore again; without that restore, "
    "the member would start with no data"
)
_MIGRATE_AGAIN = "`{migration}` was interrupted: run it again"


class Fate(Enum):
    # As soon as the directory is locked: the file may have the space that the database needs.
    DELETE = "delete"
    # Once the startup has a plan, which shows that the log and the database are this member's.
    DELETE_LATER = "delete later"
    # The startup finishes the installation if the log has recorded it.  Otherwise the file is
    # deleted, but only next to an intact database, or once `LMDBEngine.keep` has a newer one.
    FINISH_OR_DELETE = "finish or delete"
    # It may be the only copy of its data, so the operator gets a warning.
    KEEP = "keep"


class Leftover(NamedTuple):
    pattern: str  # of the path
    work: str
    fate: Fate
    # The folders that it was to provide.  While they have no files, the member exits with
    # `refusal`, because it would take itself for new or wiped.
    provides: tuple[str, ...] = ()
    refusal: str = ""
    # If set, the path counts only as a folder that may hold one of these names.
    holds: tuple[str, ...] = ()


LEFTOVERS = (
    Leftover("{root}/" + RESTORING, "restore", Fate.KEEP, _DATA, _RESTORE_AGAIN),
    # The manual restores into this folder as root, moves `member` out, and leaves it empty.
    Leftover("{root}/restored", "restore", Fate.KEEP, _DATA, _RESTORE_AGAIN, (RESTORING, "member")),
    Leftover("{member}" + MOVING, "migration", Fate.DELETE_LATER, _DATA, _MIGRATE_AGAIN),
    Leftover("{wal}" + MOVING, "migration", Fate.DELETE_LATER, ("{wal}",), _MIGRATE_AGAIN),
    Leftover("{wal}" + MOVING + ".tmp", "migration", Fate.DELETE_LATER),
    Leftover("{wal}.tmp", "creation of the log", Fate.DELETE_LATER),
    Leftover("{wal}/*.tmp", "write of a segment or a note", Fate.DELETE_LATER),
    Leftover("{member}/identity.tmp", "write of a note", Fate.DELETE),
    Leftover("{member}/log-end.tmp", "write of a note", Fate.DELETE),
    Leftover("{member}/*.joined.tmp", "write of a note", Fate.DELETE),
    Leftover("{member}/given-up.tmp", "copy of data that are given up", Fate.DELETE),
    Leftover("{member}/probe.tmp*", "check before joining", Fate.DELETE),
    Leftover("{snap}/probe.tmp*", "check before joining", Fate.DELETE),
    Leftover("{snap}/*.snap.tmp", "write of a snapshot file", Fate.DELETE),
    Leftover("{snap}/*.snap.db.part", "transfer of a database from etcd", Fate.DELETE),
    Leftover("{snap}/incoming.lmdb*", "transfer of a database", Fate.DELETE),
    Leftover("{snap}/rebuilt.lmdb*", "replay of the log", Fate.DELETE),
    Leftover("{snap}/converted.lmdb*", "conversion of etcd's restore", Fate.DELETE),
    Leftover("{snap}/db.lmdb.defrag*", "defragmentation", Fate.DELETE),
    Leftover("{snap}/db.lmdb.copy", "copy for a slow snapshot", Fate.DELETE),
    Leftover("{snap}/db.lmdb.empty*", "quarantine", Fate.DELETE),
    Leftover("{snap}/db.link", "change of the link", Fate.DELETE),
    Leftover("{snap}/*.snap.lmdb-lock", "installation of a database", Fate.FINISH_OR_DELETE),
    Leftover("{snap}/*.snap.lmdb", "installation of a database", Fate.FINISH_OR_DELETE),
    Leftover("{root}/fixtures/client/.*.pem.*", "write of a certificate", Fate.DELETE_LATER),
    Leftover("{root}/fixtures/peer/.*.pem.*", "write of a certificate", Fate.DELETE_LATER),
)

Listing = Callable[[str], list[str]]  # the names in a directory; see `Disk.list`


def find(root: str, wal: str, names_in: Listing) -> Iterator[tuple[str, Leftover]]:
    """The path and the row of each leftover."""
    for row in LEFTOVERS:
        directory, wanted = os.path.split(_path(row.pattern, root, wal))
        for name in _visible(directory or ".", names_in):
            if fnmatchcase(name, wanted) if "*" in row.pattern else name == wanted:
                path = os.path.join(directory, name)
                if not row.holds or _may_hold(path, row.holds, names_in):
                    yield path, row


def refusal(root: str, wal: str, names_in: Listing) -> str:
    """Why no member may start on these directories; empty if one may."""
    for path, row in find(root, wal, names_in):
        has_data = any(_visible(_path(one, root, wal), names_in) for one in row.provides)
        if row.refusal and not has_data:
            made = f"{path} and {wal}" if _visible(wal, names_in) else path
            return row.refusal.format(root=root, made=made, migration=migration_of(root, wal))
    return ""


def migration_of(root: str, wal: str) -> str:
    """The command that converts these directories to trioetcd's format."""
    flag = "" if wal == f"{root}/member/wal" else f" --wal-dir {wal}"
    return f"trioetcd util migrate --in-place {root}{flag}"


def _visible(directory: str, names_in: Listing) -> list[str]:
    """The parent of --wal-dir may be unreadable; the inspection reports any other directory."""
    try:
        return names_in(directory)
    except OSError:
        return []


def _may_hold(folder: str, names: tuple[str, ...], names_in: Listing) -> bool:
    try:
        return any(name in names for name in names_in(folder))
    except OSError as error:
        return not isinstance(error, NotADirectoryError)


def _path(pattern: str, root: str, wal: str) -> str:
    return pattern.format(root=root, wal=wal, member=f"{root}/member", snap=f"{root}/member/snap")
