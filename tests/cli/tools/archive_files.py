"""Waits for a member's continuous backup."""

from pathlib import Path

from tests.polling import until


async def archived(archive: Path, revision: int) -> None:
    """Return once a file of the archive ends at `revision`."""
    await until(lambda: any(archive.glob(f"*/*-r{revision}-*")), what=f"revision {revision}")
