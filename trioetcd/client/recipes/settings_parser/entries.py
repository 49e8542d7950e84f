"""What is stored for a field: a key's value or a part of its JSON, and the keys below it."""

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from trioetcd.wire.support.text import decode_text

_ABSENT = object()  # the value of an entry that only has keys below it, or nothing


class Unreadable(Exception):
    """A value does not fit its type.  The message omits the value, which may be a secret."""


class _Fraction(float):
    """A JSON number that keeps its digits, which a Decimal or a version such as 3.10 needs."""

    def __init__(self, text: str) -> None:
        self.text = json.dumps(self) if "e" in text.lower() else text


def _plain(value: Any) -> Any:
    """Parsed JSON with ordinary floats."""
    if isinstance(value, list):
        return list(map(_plain, value))
    if isinstance(value, dict):
        return {name: _plain(one) for name, one in value.items()}
    return float(value) if isinstance(value, _Fraction) else value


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

    @property
    def is_object(self) -> bool:
        """Whether its value is meant to be a JSON object, which may still be invalid."""
        value = self.untyped() if self.has_value else None
        return isinstance(value, dict) or (isinstance(value, str) and unquoted(value)[:1] == "{")

    def decoded(self) -> Any:
        """The value; a key's bytes become text, without what an editor or `echo` adds to it."""
        if not isinstance(self.value, bytes):
            return _plain(self.value)
        try:
            text = decode_text(self.value).text
        except UnicodeDecodeError:
            raise Unreadable("it is not UTF-8") from None
        return text.removesuffix("\n").removesuffix("\r")

    def text(self) -> str:
        """A single value as text, even if JSON has it as a number or a boolean."""
        if isinstance(self.value, _Fraction):
            return self.value.text
        value = self.decoded()
        if value is _ABSENT:
            raise Unreadable("expected a single key, not nested keys")
        if value is None or isinstance(value, list | dict):
            raise Unreadable("expected a single value, not null, an array or an object")
        return value if isinstance(value, str) else json.dumps(value)

    def json(self) -> Any:
        """The value as any JSON."""
        return _plain(self._json(object))

    def _json(self, kind: type) -> Any:
        """The value as JSON of this kind: a `list`, a `dict`, or any `object`."""
        value = self.decoded() if isinstance(self.value, bytes) else self.value
        expected = f"expected a JSON {'array' if kind is list else 'object'}"
        if value is _ABSENT:
            raise Unreadable(f"{expected} in a single key, not nested keys")
        try:
            if isinstance(value, str):
                value = json.loads(unquoted(value), parse_float=_Fraction)
        except ValueError as error:  # it names the position, not the text
            raise Unreadable(f"{expected} ({error})") from None
        except RecursionError:
            raise Unreadable("the JSON is nested too deeply") from None
        if not isinstance(value, kind):
            raise Unreadable(expected)
        return value

    def elements(self) -> list[Entry]:
        """The elements of a JSON array."""
        return [Entry(self.key, value) for value in self._json(list)]

    def parts(self, is_whole: Callable[[str, Entry], bool] = lambda *_: False) -> dict[str, Entry]:
        """The members of the JSON object, and the keys below, which take precedence.

        The keys are grouped by their next segment, except those for which `is_whole` is true.
        """
        members = self._json(dict) if self.is_document else {}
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
    like `app.`.  Keys like `apple/limit` belong to something else.  The key `app` itself may have
    the fields as a JSON object.
    """
    is_word = prefix[-1:].isalnum()
    direct, after_slash = {}, {}
    for path, value in values.items():
        entry = Entry(prefix + path, value)
        if not path or (not value and path.endswith("/")):  # some tools mark a folder in this way
            continue
        if path.startswith("/"):
            after_slash[path[1:]] = entry
        elif not is_word or path.partition("/")[0] in names:
            direct[path] = entry
    below = direct | after_slash if is_word else after_slash | direct
    whole = Entry(prefix, values.get("", _ABSENT), below)
    return whole if whole.is_object else Entry(prefix, below=below)


def unquoted(text: str) -> str:
    """The text without blanks around it, and without quotes that no shell has removed."""
    text = text.strip()
    is_quoted = len(text) > 1 and text[0] == text[-1] and text[0] in "'\""
    return text[1:-1] if is_quoted else text
