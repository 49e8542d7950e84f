"""Errors that name the field, the key and the cause, but not the value, which may be a secret."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from trioetcd.client.errors import InvalidSettings
from trioetcd.client.recipes.settings_parser.entries import Entry
from trioetcd.client.recipes.settings_parser.hints import Location, type_name

MAX_LISTED = 10  # keys, or findings of pydantic, in one message


@dataclass
class Source:
    """Where the value of a field comes from.

    Sources form a tree like the input that pydantic gets, which leads from its findings to keys.
    """

    name: str  # of the field, such as `Config.database.port`
    entry: Entry
    separator: str = "/"  # before the names of its parts; a prefix may end with its own
    noun: str = "value"  # or "name", for the key of a dictionary's item
    parts: dict[Location, Source] = field(default_factory=dict)
    problem: InvalidSettings | None = None  # why pydantic got the value unconverted
    warnings: list[str] = field(default_factory=list)  # about its keys that have no field

    def all_warnings(self) -> Iterator[str]:
        """Its own warnings, and those of its parts."""
        yield from self.warnings
        for part in {id(one): one for one in self.parts.values()}.values():
            yield from part.all_warnings()

    def part(self, location: Location, suffix: str, entry: Entry | None) -> Source:
        """Add the source of a part; `entry` is None if nothing is stored for it."""
        if entry is None:
            entry = Entry(self.entry.key + self.separator + "/".join(map(str, location)))
        self.parts[location] = Source(self.name + suffix, entry)
        return self.parts[location]

    def unreadable(self, hint: Any, cause: object) -> InvalidSettings:
        subject = f"the {self.noun} of {self.entry.key!r}"
        return self._error(f"{subject} is not a valid {type_name(hint)}: {cause}")

    def missing(self) -> InvalidSettings:
        return self._error(f"the key {self.entry.key!r} is missing, and the field has no default")

    def rejected(self, error: Exception) -> InvalidSettings:
        """The error for an exception of the class's own validation."""
        if not hasattr(error, "error_count"):
            return self._invalid(str(error) or type(error).__name__)
        findings = error.errors()  # type: ignore[attr-defined]  # its own text shows values
        messages = dict.fromkeys(str(self._finding(one["loc"], one)) for one in findings)
        return InvalidSettings(_listed(list(messages), "; "))

    def _finding(self, location: Location, finding: dict[str, Any]) -> InvalidSettings:
        for start in range(len(location)):  # skips the names of a union's members
            for end in range(len(location), start, -1):
                if part := self.parts.get(location[start:end]):
                    return part._finding(location[end:], finding)
        if finding["type"] == "missing" and not self.entry.stored_keys():
            return self.missing()
        if self.problem and finding["type"] not in ("value_error", "assertion_error"):
            return self.problem
        return self._invalid(finding["msg"])

    def _invalid(self, cause: str) -> InvalidSettings:
        """A check of a whole object does not say which field is at fault, so all are named."""
        stored = [one for one in self.parts.values() if one.entry.stored_keys()]
        keys = [key for one in stored or [self] for key in one.entry.stored_keys()]
        keys = list(dict.fromkeys(keys)) or [self.entry.key]
        shown = _listed([repr(key) for key in keys])
        subject = f"the value of {shown} is" if len(keys) == 1 else f"the values of {shown} are"
        names = _listed(list(dict.fromkeys(one.name for one in stored or [self])))
        return InvalidSettings(f"{names}: {subject} invalid: {cause}")

    def _error(self, message: str) -> InvalidSettings:
        return InvalidSettings(f"{self.name}: {message}")


def _listed(items: list[str], separator: str = ", ") -> str:
    more = f" and {len(items) - MAX_LISTED} more" if len(items) > MAX_LISTED else ""
    return separator.join(items[:MAX_LISTED]) + more
