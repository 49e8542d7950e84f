"""How a long operation tells its caller which step it has reached."""

from collections.abc import Callable

type Progress = Callable[[str, int, int], None]
"""Receives what is being done, how much of it is done, and the total, or 0 if that is unknown."""


def no_progress(what: str, done: int, total: int) -> None:
    """The `Progress` of a caller that shows none."""
