"""Signatures and docstrings for the blocking client's methods.

The methods are generated from async ones, but `help()` and the type stubs must not tell their
readers to write `await`.  These functions translate the originals' annotations and docstrings.
"""

import inspect
import re
from annotationlib import Format
from collections.abc import Callable
from typing import Any

_BLOCKING_TYPES = (
    (r"\bAbstractAsyncContextManager\b", "AbstractContextManager"),
    (r"\bAsync(Iterator|Iterable|Generator)\b", r"\1"),
    (r"\bAwaitable\[(\w+)\]", r"\1"),
)


def blocking_signature(function: Callable[..., Any]) -> inspect.Signature:
    """The signature without `async`; annotations are strings, as written in the source."""
    found = inspect.signature(function, annotation_format=Format.STRING)
    returns = str(found.return_annotation)
    if inspect.isasyncgenfunction(inspect.unwrap(function)):  # made by `asynccontextmanager`
        returns = returns.replace("AsyncIterator", "AbstractContextManager")
    parameters = [
        one.replace(annotation=_blocking_annotation(one.annotation))
        for one in found.parameters.values()
    ]
    return found.replace(parameters=parameters, return_annotation=_blocking_annotation(returns))


def _blocking_annotation(annotation: Any) -> Any:
    if not isinstance(annotation, str):
        return annotation
    for pattern, word in _BLOCKING_TYPES:
        annotation = re.sub(pattern, word, annotation)
    return annotation


def blocking_doc(text: str | None) -> str | None:
    """The docstring without the keywords `async` and `await`, so that its examples run."""
    return text and re.sub(r"\b(async(?= with| for| def)|await) ", "", text)
