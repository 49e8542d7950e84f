"""Errors about a database file."""

from collections.abc import Iterator
from contextlib import contextmanager


class UnusableDatabase(Exception):
    """A file that LMDB must not open.  The message says why, and names a remedy if there is one."""


class DatabaseDamaged(UnusableDatabase):
    """A database differs from what was written to it."""


def damaged(reason: str) -> DatabaseDamaged:
    """Return the error for a reason; `naming` puts the file's name before its message."""
    return DatabaseDamaged(f"is damaged: {reason}")


@contextmanager
def naming(file: object) -> Iterator[None]:
    """Begin the messages of the block's UnusableDatabase errors with the name of the file."""
    try:
        yield
    except UnusableDatabase as error:
        raise type(error)(f"{file} {error}") from None
