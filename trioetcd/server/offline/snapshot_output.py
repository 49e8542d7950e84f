"""Saves a database as a snapshot file."""

from collections.abc import Iterator
from contextlib import closing

from trioetcd.actors.backend.engine import Engine
from trioetcd.actors.bolt.snapshot_file import file_pieces
from trioetcd.actors.wal.disk import Disk, write_file
from trioetcd.server.offline.progress import Progress, no_progress


def write_snapshot(disk: Disk, engine: Engine, path: str, progress: Progress = no_progress) -> None:
    """Write the file completely or not at all.  Raises OSError."""
    total = engine.size_in_use()

    def reported(pieces: Iterator[bytes]) -> Iterator[bytes]:
        done = 0
        for piece in filter(None, pieces):
            done += len(piece)
            progress("writing the snapshot", min(done, total), total)
            yield piece

    with closing(engine.snapshot()) as snapshot:
        write_file(disk, path, f"{path}.part", reported(file_pieces(snapshot)))
