"""The logging interface: a message with fields, bound to one node.

There is no global logger: several nodes may live in one process, each with its own.  Field
names are written with underscores and appear with dashes, as in etcd's log (`local-member-id`).
"""

from collections.abc import Sequence
from typing import Protocol

SECRET = "password"  # in the name of a flag whose value is hidden


class Log(Protocol):
    """A logger."""

    def bind(self, **fields: object) -> Log:
        """Return a logger that adds these fields to every line."""
        ...

    def debug(self, message: str, **fields: object) -> None: ...

    def info(self, message: str, **fields: object) -> None: ...

    def warning(self, message: str, **fields: object) -> None: ...

    def error(self, message: str, **fields: object) -> None: ...


class NullLog:
    """A logger that drops everything."""

    def bind(self, **fields: object) -> NullLog:
        return self

    def debug(self, message: str, **fields: object) -> None:
        pass

    info = warning = error = debug


def without_secrets(arguments: Sequence[str]) -> list[str]:
    """A command line without the values of password flags, after `=` or as the next word."""
    visible: list[str] = []
    hides_next = False
    for argument in arguments:
        name, equals, _ = argument.partition("=")
        if hides_next:
            argument = "..."
        elif equals and SECRET in name:
            argument = f"{name}=..."
        hides_next = not hides_next and not equals and name.startswith("-") and SECRET in name
        visible.append(argument)
    return visible
