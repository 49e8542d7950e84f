"""Describes why a job has failed, in a text that is short enough to store."""

from __future__ import annotations

from collections.abc import Iterator
from traceback import format_exception_only

ERROR_CHARACTERS = 500  # of a description
CANCELLED = "the job was cancelled"
CRASHED = "the worker crashed or lost its lease"


def describe_failure(error: BaseException) -> str:
    """Return a text such as "ValueError: no such image".

    A group is described by the exceptions inside it, since its own message names no cause.
    """
    text = "; ".join(dict.fromkeys(_causes(error))) or CANCELLED
    # A message can contain surrogates, as from a file name, which UTF-8 cannot encode.
    return text.encode(errors="backslashreplace").decode()[:ERROR_CHARACTERS]


def _causes(error: BaseException) -> Iterator[str]:
    if isinstance(error, BaseExceptionGroup):
        for inner in error.exceptions:
            yield from _causes(inner)
    elif isinstance(error, Exception):
        yield "".join(format_exception_only(error)).strip()
