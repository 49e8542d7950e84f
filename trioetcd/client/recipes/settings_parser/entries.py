"""What is stored for a field: a key's value or a part of its JSON, and the keys below it."""

from __future__ import annotations

import codecs
import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

_ABSENT = object()  # the value of an entry that only has keys below it, or nothing


class Unreadable(Exception):
    """A value does not fit its type.  The message omits the value, which may be a secret."""


@dataclass(frozen=True)
class Entry:
    """A key, or a part of a key's JSON value."""

    key: str  # in full, for messages
    value: Any = _ABSENT  # bytes for a whole key, and anything else for a part of JSON
    below: Mapping[str, Entry] = field(default_factory=dict)  # by the rest of their keys

    @property
    def has_value(self) -> bool:
        return self.value is not _ABSENT

    @property
    def is_document(self) -> bool:
        """Whether it has a value, other than an empty one that marks a folder of keys."""
        return self.has_value and not (self.below and self.value == b"")

    def decoded(self) -> Any:
        """The value; a key's bytes become text, without what an editor or `echo` adds to it."""
        if not isinstance(self.value, bytes):
            return self.value
        is_utf16 = self.value.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
        try:
            text = self.value.decode("utf-16" if is_utf16 else "utf-8-sig")
        except UnicodeDecodeError:
            raise Unreadable("it is not UTF-8") from None
        return text.removesuffix("\n").removesuffix("\r")

    def text(self) -> str:
        """A single value as text, even if JSON has it as a number or a boolean."""
        value = self.decoded()
        if value is _ABSENT:
            raise Unreadable("expected one key, not keys below it")
        if value is None or isinstance(value, list | dict):
            raise Unreadable("expected a single value, not null, an array or an object")
        return value if isinstance(value, str) else json.dumps(value)

    def json(self, kind: type) -> Any:
        """The value as JSON of this kind: a `list`, a `dict`, or any `object`."""
        value = self.decoded()
        expected = f"expected a JSON {'array' if kind is list else 'object'}"
        if value is _ABSENT:
            raise Unreadable(f"{expected} in one key, not keys below it")
        try:
            value = json.loads(unquoted(value)) if isinstance(value, str) else value
        except ValueError as error:  # it names the position, not the text
            raise Unreadable(f"{expected} ({error})") from None
        except RecursionError:
            raise Unreadable("the JSON is nested too deeply") from None
        if not isinstance(value, kind):
            raise Unreadable(expected)
        return value

    def elements(self) -> list[Entry]:
        """The elements of a JSON array."""
        return [Entry(self.key, value) for value in self.json(list)]

    def parts(self, is_whole: Callable[[str, Entry], bool] = lambda *_: False) -> dict[str, Entry]:
        """The members of the JSON object, and the keys below, which take precedence.

        The keys are grouped by their next segment, except those for which `is_whole` is true.
        """
        members = self.json(dict) if self.is_document else {}
        parts = {name: Entry(self.key, value) for name, value in members.items()}
        groups: dict[str, dict[str, Entry]] = {}
        for path, entry in self.below.items():
            name, slash, rest = path.partition("/")
            if not slash or is_whole(path, entry):
                parts[path] = entry
            else:
                parts.setdefault(name, Entry(entry.key.removesuffix(slash + rest)))
                groups.setdefault(name, {})[rest] = entry
        return parts | {name: replace(parts[name], below=below) for name, below in groups.items()}

    def find(self, step: str | int) -> Entry | None:
        """A part by its name, or an element by its index."""
        try:
            return self.elements()[step] if isinstance(step, int) else self.parts()[step]
        except LookupError:
            return None

    def untyped(self) -> Any:
        """The contents where no type says how to read them: text, or a dictionary of the parts."""
        if not self.has_value:
            return {name: part.untyped() for name, part in self.parts().items()}
        try:
            return self.decoded()
        except Unreadable:
            return self.value

    def stored_keys(self) -> list[str]:
        return [self.key] * self.has_value + [entry.key for entry in self.below.values()]


def root_entry(values: Mapping[str, bytes], prefix: str, names: set[str]) -> Entry:
    """The entry of a whole prefix, whose class has fields with these `names`.

    With the prefix `app`, the field `limit` is `app/limit`, or else `applimit`, as for a prefix
    like `app.`.  Keys like `apple/limit` belong to something else.
    """
    is_word = prefix[-1:].isalnum()
    direct, after_slash = {}, {}
    for path, value in values.items():
        entry = Entry(prefix + path, value)
        if not value and entry.key.endswith("/"):  # some tools mark a folder in this way
            continue
        if path.startswith("/"):
            after_slash[path[1:]] = entry
        elif not is_word or path.partition("/")[0] in names:
            direct[path] = entry
    below = direct | after_slash if is_word else after_slash | direct
    return Entry(prefix + "/" * is_word, below=below)


def unquoted(text: str) -> str:
    """The text without blanks around it, and without quotes that no shell has removed."""
    text = text.strip()
    is_quoted = len(text) > 1 and text[0] == text[-1] and text[0] in "'\""
    return text[1:-1] if is_quoted else text
