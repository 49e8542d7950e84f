"""Types for fields of settings that accept more types than they store.

`NodeSettings(peer_urls=[url])` takes a list, and its `__post_init__` stores a tuple.  Type checkers
give a field two types only if it is a descriptor, so they see one here.  At run time, each name is
the stored type, for libraries that inspect dataclasses.
"""

from typing import TYPE_CHECKING, Any

NO_FILE: Any = ""  # the default of a `FileName`
NO_TEXTS: Any = ()  # the default of `Texts`

if TYPE_CHECKING:
    from collections.abc import Mapping
    from os import PathLike

    class Converted[Given, Stored]:
        def __get__(self, settings: object, owner: type | None = None) -> Stored: ...

        def __set__(self, settings: object, value: Given) -> None: ...

    type _Texts = tuple[str, ...] | list[str]  # `Sequence[str]` would admit a single string
    type Texts = Converted[_Texts, tuple[str, ...]]
    type TextsByName = Converted[Mapping[str, _Texts], dict[str, tuple[str, ...]]]
    type FileName = Converted[str | PathLike[str], str]
else:
    Texts, TextsByName, FileName = tuple[str, ...], dict[str, tuple[str, ...]], str


def no_names() -> Any:
    """The default factory of `TextsByName`."""
    return {}
