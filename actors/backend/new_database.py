"""A database that is filled at once, before any member uses it."""

from __future__ import annotations

from pathlib import Path

from trioetcd.actors.backend.lmdb_engine import LMDBEngine


class NewDatabase(LMDBEngine):
    """Durable when it is closed, not before: a sync for each batch would take longer."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory, fsync=False)

    def close(self) -> None:
        self.sync()
        super().close()
