"""The states in which a killed process could leave a folder."""

import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

# The contents of each file with all of its names.
type State = frozenset[tuple[bytes, tuple[str, ...]]]
_CALLS = ("link", "replace", "unlink", "pwrite", "fsync", "fdatasync", "mkdir")


def state_of(folder: Path) -> State:
    names: dict[int, list[Path]] = {}
    for path in sorted(folder.iterdir()):
        if not path.name.endswith("-lock"):
            names.setdefault(path.stat().st_ino, []).append(path)
    return frozenset(
        (paths[0].read_bytes(), tuple(path.name for path in paths)) for paths in names.values()
    )


def put_back(state: State, folder: Path) -> None:
    shutil.rmtree(folder)
    folder.mkdir()
    for contents, (first, *others) in state:
        (folder / first).write_bytes(contents)
        for name in others:
            (folder / name).hardlink_to(folder / first)


@contextmanager
def crash_states(folder: Path) -> Iterator[list[State]]:
    """Collect the different states of a folder before each system call of the block, and after."""
    states: list[State] = []

    def note() -> None:
        if (state := state_of(folder)) not in states:
            states.append(state)

    def noting(function: Callable[..., Any]) -> Callable[..., Any]:
        return lambda *arguments, **keywords: (note(), function(*arguments, **keywords))[1]

    with pytest.MonkeyPatch.context() as patch:
        for name in _CALLS:
            patch.setattr(os, name, noting(getattr(os, name)))
        yield states
    note()
