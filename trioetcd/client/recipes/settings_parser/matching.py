"""Decides which stored key belongs to which field, or to which item of a dictionary."""

import re
from collections.abc import Collection
from difflib import get_close_matches
from itertools import chain
from typing import Any

from trioetcd.client.recipes.settings_parser import hints
from trioetcd.client.recipes.settings_parser.entries import Entry, Unreadable
from trioetcd.client.recipes.settings_parser.hints import Field
from trioetcd.client.recipes.settings_parser.problems import Source

MIN_SIMILARITY = 0.75  # of a misspelled name; two swapped letters in a word of four reach it


def key_names(kind: Any) -> set[str]:
    """The names and aliases of a class's fields."""
    return {str(location[0]) for field in hints.fields_of(kind) for location in field.locations}


def folded(name: object) -> str:
    """The form in which different spellings of a name are equal."""
    return str(name).strip().casefold().replace("-", "_")


def find_entry(
    field: Field, fields: list[Field], parts: dict[str, Entry], owner: Source
) -> Entry | None:
    """The entry of a field: by an alias or its name, or else by another spelling of them."""
    taken = {other.locations[0] for other in fields} - {field.locations[0]}
    similar = (
        (name, *rest)
        for first, *rest in field.locations
        for name in parts
        if folded(name) == folded(first)
    )
    for first, *rest in chain(field.locations, similar):
        entry = None if (first, *rest) in taken else parts.get(str(first))
        try:
            for step in rest:
                entry = entry and entry.find(step)
        except Unreadable as cause:
            source = owner.part((first,), f".{field.name}", entry)
            raise source.unreadable(field.hint, cause) from None
        if entry is not None and (entry.has_value or _takes_keys_below(field)):
            return entry
    return None


def _takes_keys_below(field: Field) -> bool:
    """A key below a single value, such as `limit/comment`, is a key without a field."""
    kinds = hints.alternatives(field.hint)
    may_have_parts = Any in kinds or any(map(hints.is_undefined, kinds))
    return field.parses_input or may_have_parts or any(map(hints.is_structured, kinds))


def is_whole_item(hint: Any, path: str, entry: Entry) -> bool:
    """Whether the key `a/b` below a dictionary is the item "a/b", and not a part of "a"."""
    kinds = list(filter(hints.has_parts, hints.alternatives(hint)))
    if not kinds:
        return True
    if not all(
        hints.is_model(kind) and path.split("/")[1] not in key_names(kind) for kind in kinds
    ):
        return False
    return entry.is_object


def near_miss(kind: Any, name: str, owner: str) -> str | None:
    """Advice for a key without a field, if the key seems to be meant for the class."""
    if getattr(kind, "model_config", {}).get("extra") == "allow":
        return None
    names = {folded(one): one for one in sorted(key_names(kind))}
    first, *rest = re.split(r"\.|__", folded(name))
    if rest and first in names:
        path = [names[first], *rest]
        return f"Did you mean {owner}.{'.'.join(path)}?  Its key ends with {'/'.join(path)!r}"
    attribute = getattr(hints.class_of(kind), name, None)
    if isinstance(attribute, int | float | str | Collection) and not name.startswith("_"):
        return (
            f"{owner}.{name} is a class attribute: a field needs a type annotation, and its class "
            "needs @dataclass"
        )
    similar = get_close_matches(folded(name), names, n=1, cutoff=MIN_SIMILARITY)
    return f"Did you mean {owner}.{names[similar[0]]}?" if similar else None
