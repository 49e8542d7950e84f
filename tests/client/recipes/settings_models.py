"""Builds each kind of settings class, and parses stored values into it."""

import dataclasses
import traceback

import pydantic
import pytest

from trioetcd.client.recipes.settings_parser import parse_settings
from trioetcd.errors import InvalidSettings


def dataclass_of(name, **fields):
    """Each field is a type and a default; `...` means that it has none."""

    def field(default):
        factory = dataclasses.MISSING if default is ... else lambda: default
        return dataclasses.field(default_factory=factory)

    described = [(one, hint, field(default)) for one, (hint, default) in fields.items()]
    return dataclasses.make_dataclass(name, described, kw_only=True)


def pydantic_dataclass_of(name, **fields):
    return pydantic.dataclasses.dataclass(dataclass_of(name, **fields), kw_only=True)


MAKERS = [dataclass_of, pydantic.create_model, pydantic_dataclass_of]
each_kind = pytest.mark.parametrize("make", MAKERS)


def parse(kind, values, prefix="app/"):
    stored = {key: one.encode() if isinstance(one, str) else one for key, one in values.items()}
    return parse_settings(kind, stored, prefix)


def error_of(kind, values, prefix="app/"):
    with pytest.raises(InvalidSettings) as caught:
        parse(kind, values, prefix)
    assert SECRET not in "".join(traceback.format_exception(caught.value))
    return str(caught.value)


SECRET = "hunter2"
