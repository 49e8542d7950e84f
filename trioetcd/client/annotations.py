"""Inspects a program's functions and classes, whose annotations may name undefined types.

Python evaluates an annotation when something asks for it.  `inspect.signature` and
`typing.get_type_hints` therefore raise NameError for a type that is imported under TYPE_CHECKING.
The functions here return a `ForwardRef` for such a type.
"""

import inspect
from annotationlib import Format
from collections.abc import Callable, Mapping
from typing import Any, get_type_hints


def signature_of(
    function: Callable[..., object], *, follow_wrapped: bool = True
) -> inspect.Signature:
    """Like `inspect.signature`."""
    return inspect.signature(
        function, follow_wrapped=follow_wrapped, annotation_format=Format.FORWARDREF
    )


def type_hints_of(
    kind: Any, names: Mapping[str, Any] | None = None, *, include_extras: bool = False
) -> dict[str, Any]:
    """Like `typing.get_type_hints`; `names` are further names that the hints may use."""
    return get_type_hints(
        kind, localns=names, include_extras=include_extras, format=Format.FORWARDREF
    )
