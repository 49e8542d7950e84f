"""Describes type hints, and the fields of dataclasses and pydantic models, in the same terms."""

import dataclasses
import re
import sys
from annotationlib import Format, ForwardRef
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import MISSING, dataclass
from enum import Enum
from functools import partial
from inspect import isabstract
from types import NoneType, UnionType
from typing import (
    Annotated,
    Any,
    Final,
    Literal,
    NotRequired,
    TypeVar,
    Union,
    get_args,
    get_origin,
    get_type_hints,
    is_protocol,
)

from trioetcd.client.annotations import type_hints_of

type Location = tuple[str | int, ...]  # names and indexes that lead into nested input
_INPUT_VALIDATORS = ("BeforeValidator", "WrapValidator", "PlainValidator")


@dataclass(frozen=True)
class Field:
    """A field of a dataclass or a pydantic model."""

    name: str
    hint: Any
    locations: list[Location]  # at which it may be stored; the class accepts the first
    is_required: bool
    default: Callable[[], Any]  # returns MISSING if there is none
    parses_input: bool = False  # a pydantic validator of the program sees it before conversion


def require_model(kind: object) -> None:
    """Raises TypeError for anything but a dataclass or a pydantic model."""
    if not is_model(kind):
        raise TypeError(f"the settings class must be a dataclass or a pydantic model, not {kind!r}")


def is_subclass(kind: object, bases: Any) -> bool:
    return isinstance(kind, type) and issubclass(kind, bases)


def is_pydantic(kind: object) -> bool:
    """Whether it is a model or a dataclass of pydantic."""
    return isinstance(kind, type) and (
        hasattr(kind, "model_validate") or "__pydantic_validator__" in vars(kind)
    )


def is_model(kind: object) -> bool:
    return is_pydantic(kind) or (isinstance(kind, type) and dataclasses.is_dataclass(kind))


def is_named_tuple(kind: object) -> bool:
    return is_subclass(kind, tuple) and hasattr(kind, "_fields")


def is_undefined(hint: Any) -> bool:
    """Whether the type exists only for type checkers."""
    return isinstance(hint, ForwardRef)


def require_defined(kinds: Iterable[Any], name: str) -> None:
    """Raises TypeError if a value for the field with this name could have an undefined type."""
    if undefined := next(filter(is_undefined, kinds), None):
        raise TypeError(
            f"the type `{undefined.evaluate(format=Format.STRING)}` of {name} is undefined at run "
            "time: import what it needs outside `if TYPE_CHECKING`"
        )


def class_of(hint: Any) -> Any:
    """The class without its parameters."""
    return get_origin(hint) or hint


def has_parts(hint: Any) -> bool:
    """Whether values of the type can be stored as a key for each part."""
    kind = class_of(hint)
    return is_model(kind) or is_named_tuple(kind) or is_subclass(kind, Mapping)


def is_structured(hint: Any) -> bool:
    """Whether values of the type can be stored as JSON."""
    kind = class_of(hint)
    is_scalar = is_subclass(kind, (str, bytes, bytearray, Enum))
    return is_model(kind) or (is_subclass(kind, Collection) and not is_scalar)


def item_types(hint: Any) -> tuple[Any, Any]:
    """The types of a mapping's keys and values."""
    of_keys, of_values, *_ = *get_args(hint), Any, Any
    return of_keys, int if class_of(hint) is Counter else of_values


def alternatives(hint: Any) -> list[Any]:
    """The members of a union; of any other type, itself."""
    if get_origin(hint) in (Annotated, Final):
        return alternatives(get_args(hint)[0])
    if get_origin(hint) in (Union, UnionType):
        return [one for member in get_args(hint) for one in alternatives(member)]
    if get_origin(hint) is Literal and None in get_args(hint) and len(get_args(hint)) > 1:
        return [Literal[tuple(one for one in get_args(hint) if one is not None)], NoneType]
    if isinstance(hint, dataclasses.InitVar):
        return alternatives(hint.type)
    if isinstance(hint, TypeVar):
        return alternatives(_without_argument(hint))
    if hint is object or isinstance(hint, str):
        return [Any]
    inner = getattr(hint, "__supertype__", None) or _aliased(hint)
    return [hint] if inner is None else alternatives(inner)  # a NewType, or a `type` statement


def _without_argument(variable: Any) -> Any:
    """What a type variable stands for by itself: its default, or a bound that has instances."""
    try:
        if variable.has_default():
            return variable.__default__
        bound = variable.__bound__
    except NameError:
        return ForwardRef(variable.__name__)
    return Any if bound is None or isabstract(bound) or is_protocol(bound) else bound


def _aliased(hint: Any) -> Any:
    """The value of a `type` statement, with the hint's arguments; None for any other hint."""
    alias = class_of(hint)
    try:
        value = getattr(alias, "__value__", None)
    except NameError:
        return ForwardRef(alias.__name__)
    parameters = getattr(alias, "__type_params__", ())
    return _bound(value, dict(zip(parameters, get_args(hint), strict=False)))


def type_name(hint: Any) -> str:
    """The type as it is written in source code, without the names of modules."""
    names = (one.__name__ if isinstance(one, type) else str(one) for one in alternatives(hint))
    return re.sub(r"(?<![\w'.])([A-Za-z_<][\w>]*\.)+|(?<=None)Type", "", " | ".join(names))


def fields_of(kind: Any) -> list[Field]:
    """The fields that the class's constructor accepts.  A generic dataclass may have arguments."""
    if is_pydantic(kind):
        _complete(kind)
        infos = kind.model_fields if hasattr(kind, "model_fields") else kind.__pydantic_fields__
        return [
            _pydantic_field(kind, name, info)
            for name, info in infos.items()
            if getattr(info, "init", None) is not False
        ]
    variables, kind = _type_variables(kind), class_of(kind)
    hints = {name: _bound(hint, variables) for name, hint in _resolved_hints(kind).items()}
    if is_named_tuple(kind):
        return [_tuple_field(kind, name, hints.get(name, Any)) for name in kind._fields]
    ordinary = dataclasses.fields(kind)
    return [
        _dataclass_field(one, hints[name])
        for name, one in kind.__dataclass_fields__.items()
        if one.init and (one in ordinary or isinstance(hints[name], dataclasses.InitVar))
    ]


def _complete(kind: Any) -> None:
    """Let pydantic find the classes that are defined after the class, as it does at first use."""
    if hasattr(kind, "model_rebuild"):
        kind.model_rebuild(raise_errors=False)
    else:
        sys.modules["pydantic.dataclasses"].rebuild_dataclass(kind, raise_errors=False)


def _type_variables(hint: Any) -> dict[Any, Any]:
    """The arguments of a generic class and of its bases, by their type variables."""
    kind = class_of(hint)
    own = dict(zip(getattr(kind, "__parameters__", ()), get_args(hint), strict=False))
    variables: dict[Any, Any] = {}
    for base in vars(kind).get("__orig_bases__", kind.__bases__):
        if dataclasses.is_dataclass(class_of(base)):
            variables |= _type_variables(_bound(base, own))
    return variables | own


def _bound(hint: Any, variables: dict[Any, Any]) -> Any:
    """The hint with its type variables replaced."""
    if isinstance(hint, TypeVar):
        return variables.get(hint, hint)
    if variables and get_origin(hint) and (parameters := getattr(hint, "__parameters__", ())):
        return hint[tuple(variables.get(one, one) for one in parameters)]
    return hint


def _tuple_field(kind: Any, name: str, hint: Any) -> Field:
    default = kind._field_defaults.get(name, MISSING)
    return Field(name, hint, [(name,)], default is MISSING, lambda: default)


def _resolved_hints(kind: Any) -> dict[str, Any]:
    """A hint that is a string may name a local class, which only the field's default reveals."""
    try:
        return get_type_hints(kind, include_extras=True)
    except NameError:
        fields = dataclasses.fields(kind) if dataclasses.is_dataclass(kind) else ()
        defaults = [one for field in fields for one in (type(field.default), field.default_factory)]
        classes = (one for one in (*vars(kind).values(), *defaults) if isinstance(one, type))
        return type_hints_of(kind, {one.__name__: one for one in classes}, include_extras=True)


def _dataclass_field(field: dataclasses.Field[Any], hint: Any) -> Field:
    def default() -> Any:
        return field.default if field.default_factory is MISSING else field.default_factory()

    is_required = field.default is MISSING and field.default_factory is MISSING
    return Field(field.name, hint, [(field.name,)], is_required, default, _has_validator([hint]))


def _pydantic_field(kind: Any, name: str, info: Any) -> Field:
    uses_alias = getattr(kind, "model_config", {}).get("validate_by_alias", True)
    alias = (info.validation_alias or info.alias) if uses_alias else None
    choices = getattr(alias, "choices", [alias]) if alias else []  # AliasChoices
    locations = [tuple(getattr(one, "path", [one])) for one in (*choices, name)]  # AliasPath
    is_json_text = any(type(one).__name__ == "Json" for one in info.metadata)
    return Field(
        name,
        str if is_json_text else info.annotation,
        locations,
        info.is_required(),
        partial(_pydantic_default, info),
        _has_validator([info.annotation, *info.metadata]) or _has_validator_method(kind, name),
    )


def _pydantic_default(info: Any) -> Any:
    if info.is_required() or getattr(info, "default_factory_takes_validated_data", False):
        return MISSING
    return info.get_default(call_default_factory=True)


def _has_validator(hints: Iterable[Any]) -> bool:
    return any(
        type(one).__name__ in _INPUT_VALIDATORS or _has_validator(get_args(one)) for one in hints
    )


def _has_validator_method(kind: Any, name: str) -> bool:
    found = kind.__pydantic_decorators__
    groups = found.field_validators, found.model_validators, found.validators, found.root_validators
    return any(
        one.info.mode != "after" and {name, "*"} & set(getattr(one.info, "fields", ["*"]))
        for group in groups
        for one in group.values()
    )


def is_in_environment(kind: Any, field: Field) -> bool:
    """Whether pydantic-settings has a value for the field, which then replaces its default."""
    package = sys.modules.get("pydantic_settings")
    if package is None or not is_subclass(kind, package.BaseSettings):
        return False
    sources = package.EnvSettingsSource, package.DotEnvSettingsSource
    found = {name for source in sources for name in source(kind)()}
    return any(location[0] in found for location in field.locations)


def is_not_required(typed_dict: Any, name: str) -> bool:
    """Whether an item is `NotRequired`; `__required_keys__` misses that if hints are strings."""
    return get_origin(type_hints_of(typed_dict, include_extras=True)[name]) is NotRequired
