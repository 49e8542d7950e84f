"""Converts stored entries to the types of fields, in one way for dataclasses and pydantic.

A dataclass is constructed from the converted values.  A pydantic model validates them, and also
gets the values that could not be converted, since its own types and validators may accept them.
The exception is a value at whose meaning pydantic would guess, such as the duration `10:30`.

The conversion descends through the type and the stored keys together.  These names recur:

    hint      A type annotation, such as `list[int] | None`.
    kind      A class, or one alternative of a union.
    entry     What is stored for a field: a key's value or a part of its JSON, and the keys below.
    source    An entry together with the field's name for messages, such as `Config.db.port`.
    default   The value that the field has without keys.  A key for one part changes only that part.
"""

import dataclasses
import inspect
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Callable, Mapping, Set
from contextlib import suppress
from dataclasses import MISSING, dataclass, replace
from types import NoneType
from typing import Any, Literal, get_args

from trioetcd.client.annotations import signature_of, type_hints_of
from trioetcd.client.errors import InvalidSettings
from trioetcd.client.recipes.settings_parser import hints, matching, scalars
from trioetcd.client.recipes.settings_parser.entries import Entry, Unreadable, root_entry, unquoted
from trioetcd.client.recipes.settings_parser.hints import Field, Location
from trioetcd.client.recipes.settings_parser.problems import Source

_NULLS = ("", "null", "none")


def parse_settings[T](
    kind: type[T],
    values: Mapping[str, bytes],
    prefix: str,
    warn: Callable[[str], object] = lambda _: None,
) -> T:
    """`values` are by key without the `prefix`, which messages add.  Raises InvalidSettings.

    `warn` receives a message for each key that is ignored, although it nearly matches a field.
    """
    try:
        entry = root_entry(values, prefix, matching.key_names(kind))
        source = Source(kind.__name__, entry, separator="/" * prefix[-1:].isalnum())
        found: T = _Conversion().instance(kind, source, MISSING)
    except InvalidSettings:
        raise
    except Exception as error:  # of the class itself, such as a hint that cannot be resolved
        raise InvalidSettings(f"{prefix!r} is not a valid {kind.__name__}: {error}") from error
    for message in source.all_warnings():
        warn(message)
    if b"{" in values.get("", b"") and not entry.has_value:
        warn(f"the key {prefix!r} is ignored, because it does not begin with a JSON object")
    return found


class _Ambiguous(Exception):
    """A value was refused, and must not be passed on, because pydantic would accept it."""


@dataclass(frozen=True)
class _Conversion:
    """One pass over the stored values.  The fields say who gets the result, and in which form."""

    for_pydantic: bool = False  # the result is input for pydantic, so models stay dictionaries
    is_lenient: bool = False  # a value that cannot be converted is passed on as it is
    text_for_validators: bool = False  # fields that parse their own input get `keeps_text`
    keeps_text: bool = False  # single values stay as they are stored
    # Collects the kept values that pydantic would misread, unless a validator converts them first.
    doubtful: list[tuple[Any, InvalidSettings]] = dataclasses.field(default_factory=list)

    def value(self, hint: Any, source: Source, default: Any = MISSING) -> Any:
        """Raises InvalidSettings, and _Ambiguous if the result is for pydantic."""
        try:
            return self._union(hints.alternatives(hint), source, default)
        except Unreadable as cause:
            source.problem = source.unreadable(hint, cause)
        except InvalidSettings as problem:
            source.problem = problem
        if not self.is_lenient:
            raise source.problem
        source.parts.clear()
        if any(map(hints.is_structured, hints.alternatives(hint))):
            with suppress(Unreadable):
                return source.entry.json()
        return source.entry.untyped()

    def _union(self, kinds: list[Any], source: Source, default: Any) -> Any:
        """Convert to the first of these types that accepts the value, the likeliest first."""
        entry = source.entry
        if not self.for_pydantic:
            hints.require_defined(kinds, source.name)
        stored = float(entry.value) if isinstance(entry.value, float) else entry.value
        if isinstance(stored, bytes | str | int | float | None) and type(stored) in kinds:
            return stored
        if NoneType in kinds and _means_none(kinds, entry):
            return None
        kinds = [kind for kind in kinds if kind is not NoneType]
        if len(kinds) == 1:
            return self._single(kinds[0], source, default)
        failures: list[Exception] = []
        for kind in sorted(kinds, key=lambda kind: _fit(kind, entry, default), reverse=True):
            try:
                return replace(self, is_lenient=False)._single(kind, source, default)
            except (Unreadable, InvalidSettings, _Ambiguous) as failure:
                failures.append(failure)
                source.parts.clear()
        raise next((one for one in failures if isinstance(one, _Ambiguous)), failures[0])

    def _single(self, hint: Any, source: Source, default: Any) -> Any:
        kind, entry = hints.class_of(hint), source.entry
        if hints.is_model(kind):
            if not isinstance(default, (kind, Mapping)):  # such as another member of a union
                default = MISSING
            elif type(default) is not kind and isinstance(default, kind):  # a subclass
                return self.instance(type(default), source, default)
            build = self._arguments if self.for_pydantic else self.instance
            return build(kind if hints.is_pydantic(kind) else hint, source, default)
        if hints.is_named_tuple(kind):
            if entry.below or entry.is_object:
                return self.instance(kind, source, default)
            return self._collection(hint, source)
        if hints.has_parts(hint):
            return self._mapping(hint, source, default)
        if hints.is_structured(hint):
            return self._collection(hint, source)
        if hint is Any:
            return entry.untyped()
        if hint is bytes:
            try:
                return entry.text().encode()
            except UnicodeEncodeError:
                raise Unreadable("its JSON has half of a surrogate pair") from None
        if self.keeps_text:
            is_converted = kind is Literal
        else:
            is_converted = scalars.has_reader(hint) or not self.for_pydantic
        return self._converted(hint, source) if is_converted else self._kept(hint, source)

    def _converted(self, hint: Any, source: Source) -> Any:
        text = source.entry.text()
        try:
            return scalars.read_scalar(hint, text)
        except Unreadable as cause:
            if self.for_pydantic and scalars.pydantic_misreads(hint, source.entry.untyped(), text):
                raise _Ambiguous(source.unreadable(hint, cause)) from None
            raise

    def _kept(self, hint: Any, source: Source) -> Any:
        """Leave a single value for pydantic to convert, and note if it would misread the value."""
        entry = source.entry
        is_key = isinstance(entry.value, bytes)
        kept = scalars.trimmed(hint, entry.text()) if is_key else entry.untyped()
        if isinstance(kept, str | int | float) and scalars.pydantic_misreads(
            hint, kept, entry.text()
        ):
            cause = "pydantic would misread it: write it in another form"
            self.doubtful.append((kept, source.unreadable(hint, cause)))
        return kept

    # -- Collections

    def _collection(self, hint: Any, source: Source) -> Any:
        kind, types, entries = hints.class_of(hint), get_args(hint), source.entry.elements()
        is_named = hints.is_named_tuple(kind)
        if is_named:
            types = tuple(
                type_hints_of(kind).get(one.name, Any)
                for index, one in enumerate(signature_of(kind).parameters.values())
                if index < len(entries) or one.default is one.empty
            )
        elif kind is not tuple or not types or types[-1] is ...:
            types = (types[:1] or (Any,)) * len(entries)
        if len(types) != len(entries):
            raise Unreadable(f"expected {len(types)} elements, not {len(entries)}")
        items = [
            self.value(types[index], source.part((index,), f"[{index}]", entry))
            for index, entry in enumerate(entries)
        ]
        if self.for_pydantic:
            return items
        if inspect.isabstract(kind):
            kind = frozenset if issubclass(kind, Set) else list
        try:
            return kind(*items) if is_named else kind(items)
        except TypeError as error:  # an element of a set is not hashable
            raise Unreadable(str(error)) from None

    def _mapping(self, hint: Any, source: Source, default: Any) -> dict[Any, Any]:
        """Keys below it change the default's items.  JSON replaces them, so it can remove some."""
        kind = hints.class_of(hint)
        of_keys, of_values = hints.item_types(hint)
        required = getattr(hint, "__required_keys__", None)  # of a TypedDict
        by_name = {} if required is None else type_hints_of(hint)
        defaults = default if isinstance(default, Mapping) else {}
        items = {} if source.entry.is_document else dict(defaults)

        def is_whole(path: str, entry: Entry) -> bool:
            return matching.is_whole_item(
                by_name.get(path.partition("/")[0], of_values), path, entry
            )

        for name, entry in source.entry.parts(is_whole).items():
            part = source.part((name,), f"[{name!r}]", entry)
            key = self.value(of_keys, Source(part.name, Entry(entry.key, name), noun="name"))
            source.parts[key,] = part
            items[key] = self.value(by_name.get(name, of_values), part, defaults.get(key, MISSING))
        for name in sorted(set(required or ()) - items.keys()):
            part = source.part((name,), f"[{name!r}]", None)
            if not self.is_lenient and not hints.is_not_required(hint, name):
                raise part.missing()
        if kind is defaultdict:
            return defaultdict(getattr(default, "default_factory", None), items)
        return kind(items) if kind in (Counter, OrderedDict) else items

    # -- Dataclasses and models

    def instance(self, kind: Any, source: Source, default: Any) -> Any:
        """An object of the class, which has passed the class's own validation."""
        if not hints.is_pydantic(kind):
            return _construct(kind, _Conversion()._arguments(kind, source, default), source)
        try:
            return self._pydantic_instance(kind, source, default)
        except _Ambiguous as problem:
            raise InvalidSettings(str(problem)) from None

    @staticmethod
    def _pydantic_instance(kind: Any, source: Source, default: Any) -> Any:
        typed = _Conversion(for_pydantic=True, is_lenient=True)
        # A validator with mode="before" expects the stored text.  If it leaves the text alone,
        # pydantic may not understand it, so the converted values get a second try.
        textual = replace(typed, text_for_validators=True)
        as_text = textual._arguments(kind, source, default)
        try:
            if textual.doubtful:  # the check gets its own input, which validators may change
                _reject_guesses(kind, textual._arguments(kind, source, default), textual.doubtful)
            return _construct(kind, as_text, source)
        except InvalidSettings:
            with suppress(InvalidSettings, _Ambiguous):
                if (converted := typed._arguments(kind, source, default)) != as_text:
                    return _construct(kind, converted, source)
            raise

    def _arguments(self, kind: Any, source: Source, default: Any) -> Any:
        """The input for a class: what is stored, and otherwise what the `default` object has."""
        fields = hints.fields_of(kind)
        if getattr(kind, "__pydantic_root_model__", False):
            return self._for(fields[0]).value(
                fields[0].hint, source, getattr(default, "root", MISSING)
            )
        names = matching.key_names(kind)
        parts = source.entry.parts(lambda path, _: path in names)
        given: dict[Any, Any] = {}
        for field in fields:
            entry, inherited = (
                matching.find_entry(field, fields, parts, source),
                _inherited(default, field),
            )
            part = source.part(field.locations[0], f".{field.name}", entry)
            source.parts.setdefault((field.name,), part)
            if entry is not None:
                value = self._field(kind, field, part, inherited)
            elif inherited is not MISSING:
                value = inherited
            elif field.is_required:
                value = self._required(kind, field, part)
            else:
                continue
            if value is not MISSING:
                _put(given, field.locations[0], value)
        known = set(map(matching.folded, names))
        unknown = {name: one for name, one in parts.items() if matching.folded(name) not in known}
        source.warnings = [
            f"the setting {name!r} in the key {entry.key!r} matches no field.  {advice}"
            for name, entry in unknown.items()
            if (advice := matching.near_miss(kind, name, source.name))
        ]
        if hints.is_pydantic(kind):  # its configuration decides about keys without a field
            given = (getattr(default, "model_extra", None) or {}) | given
            for name, entry in unknown.items():
                given[name] = source.part((name,), f".{name}", entry).entry.untyped()
        return given

    def _field(self, kind: Any, field: Field, source: Source, default: Any) -> Any:
        if default is MISSING and any(map(hints.has_parts, hints.alternatives(field.hint))):
            default = MISSING if hints.is_in_environment(kind, field) else field.default()
        return self._for(field).value(field.hint, source, default)

    def _for(self, field: Field) -> _Conversion:
        """The pass for one field, which keeps the text if a validator of the field parses it."""
        keeps_text = self.keeps_text or (self.text_for_validators and field.parses_input)
        return replace(self, keeps_text=keeps_text)

    def _required(self, kind: Any, field: Field, source: Source) -> Any:
        """A field without key or default.  A nested class may have defaults for all its fields."""
        is_nested = any(map(hints.is_model, hints.alternatives(field.hint)))
        if is_nested and not field.parses_input and not hints.is_in_environment(kind, field):
            return self.value(field.hint, source)
        if not self.is_lenient:
            raise source.missing()
        return MISSING


def _construct(kind: Any, given: Any, source: Source) -> Any:
    try:
        if hasattr(kind, "model_validate"):
            return kind.model_validate(given, strict=False)
        if hints.is_pydantic(kind):
            return kind.__pydantic_validator__.validate_python(given, strict=False)
        return hints.class_of(kind)(**given)
    except Exception as error:
        raise source.rejected(error) from (None if hints.is_pydantic(kind) else error)


def _reject_guesses(kind: Any, given: Any, doubtful: list[tuple[Any, InvalidSettings]]) -> None:
    """Raise the error of a doubtful value that the program's validators leave to pydantic.

    In strict mode pydantic converts nothing, so its findings show which values have reached it.
    """
    try:
        if hasattr(kind, "model_validate"):
            kind.model_validate(given, strict=True)
        else:  # strict mode takes a dictionary for a dataclass only to initialize an instance
            blank = object.__new__(kind)
            kind.__pydantic_validator__.validate_python(given, strict=True, self_instance=blank)
    except Exception as error:
        findings = error.errors() if hasattr(error, "errors") else []
        unconverted = [one["input"] for one in findings if one["type"].endswith("_type")]
        for value, problem in doubtful:
            if value in unconverted:
                raise problem from None


# -- Choosing among the members of a union


def _means_none(kinds: list[Any], entry: Entry) -> bool:
    """Whether the text stands for None, and is not a valid string or choice itself."""
    text = entry.decoded()
    if str in kinds or not isinstance(text, str) or unquoted(text).lower() not in _NULLS:
        return False
    for kind in filter(scalars.is_choice, kinds):
        with suppress(Unreadable):
            return scalars.read_scalar(kind, text) is None
    return entry.is_document


def _fit(hint: Any, entry: Entry, default: Any) -> tuple[bool, int, bool]:
    """Rank a member: JSON before text, then by the fields that are stored, then the default's."""
    if not hints.is_model(hint):
        return hints.is_structured(hint), 0, False
    try:
        return True, len(matching.key_names(hint) & entry.parts().keys()), isinstance(default, hint)
    except Unreadable:
        return True, 0, False


# -- The input of a class


def _inherited(default: Any, field: Field) -> Any:
    """The field's value in the default of the enclosing field, or MISSING."""
    if isinstance(default, Mapping):
        return default.get(field.locations[0][0], MISSING)
    if field.name not in getattr(default, "model_fields_set", [field.name]):
        return MISSING
    return getattr(default, field.name, MISSING)


def _put(given: dict[Any, Any], location: Location, value: Any) -> None:
    for step in location[:-1]:
        given = given.setdefault(step, {})
    given[location[-1]] = value
