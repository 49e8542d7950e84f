"""Describes why a job has failed, for the store and for the log.

The exception is the program's object, and even reading its attributes can raise.
"""

import sys
from collections.abc import Iterator
from contextlib import suppress
from logging import Logger
from traceback import format_exception_only, format_tb

from trioetcd.wire.support.fork_guard import delaying_forks

ERROR_CHARACTERS = 500  # of a description
CANCELLED = "the job was cancelled"
CRASHED = "the worker crashed or lost its lease"


def describe_failure(error: BaseException) -> str:
    """Return a text such as "ValueError: no such image".

    A group is described by the exceptions inside it, since its own message names no cause.
    """
    try:
        texts = ("".join(format_exception_only(one)).strip() for one in causes_of(error))
        text = "; ".join(dict.fromkeys(texts)) or CANCELLED
    except Exception:
        text = type(error).__qualname__
    # A message can contain surrogates, as from a file name, which UTF-8 cannot encode.
    return text.encode(errors="backslashreplace").decode()[:ERROR_CHARACTERS]


def log_failure(log: Logger, message: str, *arguments: object) -> None:
    """Like `log.exception`, but survives an exception that a handler cannot format."""
    _, error, trace = sys.exc_info()
    assert error is not None
    with delaying_forks():  # the threads of callbacks run no Trio
        try:
            log.exception(message, *arguments, stacklevel=2)
        except Exception:
            with suppress(Exception):
                text = "".join(format_tb(trace)) + describe_failure(error)
                log.error(f"{message}\n%s", *arguments, text, stacklevel=2)


def causes_of(error: BaseException | None) -> Iterator[Exception]:
    """The exception, or those in its groups, without cancellations."""
    if isinstance(error, BaseExceptionGroup):
        for inner in error.exceptions:
            yield from causes_of(inner)
    elif isinstance(error, Exception):
        yield error
