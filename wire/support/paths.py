"""Paths that begin with `~`, which no shell has expanded."""

import logging
import os
from pathlib import Path


def expand_data_path(path: str | os.PathLike[str]) -> Path:
    """Expand `~` and `~user` in the path of a member's files.

    Releases up to 0.4.0 created a directory with the name `~` instead.  If the path exists there,
    it stays in use, since the member would otherwise start without its data.
    """
    literal = Path(path)
    if not str(literal).startswith("~"):
        return literal
    expanded = Path(os.path.expanduser(path))
    if expanded == literal:  # as in a shell, `./~` and an unknown user's `~name` are plain names
        return literal.absolute()
    if os.path.exists(literal):
        logging.getLogger("trioetcd.node").warning(
            "%s exists, and is used instead of %s; stop the member and move it there, but first "
            "rename any directory that is already there",
            literal.absolute(),
            expanded,
        )
        return literal.absolute()
    return expanded
