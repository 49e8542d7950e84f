"""What a directory contains, for comparisons."""

import stat
from pathlib import Path


def tree(root: Path) -> dict[str, tuple[bytes, int]]:
    """The contents and the mode of everything below `root`, by relative path."""
    return {
        path.relative_to(root).as_posix(): (
            path.read_bytes() if path.is_file() else b"",
            stat.S_IMODE(path.stat().st_mode),
        )
        for path in root.rglob("*")
    }
