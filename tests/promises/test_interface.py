"""The names, parameters, commands and flags of the last release's manual keep working.

Today's reference is generated from the code, and `tests/docs` checks that it is up to date.
"""

import inspect
import json
import pkgutil
from contextlib import suppress

import pytest

from tests.promises.history import ROOT, upgrade_steps
from tests.promises.interface import RECORD, REMOVED, documented, exists, promised
from trioetcd import open_node

RECORDED = json.loads(RECORD.read_text("utf-8"))


@pytest.fixture(scope="module")
def today():
    return documented(ROOT / "docs")


def test_the_record_is_what_the_last_release_documents():
    assert promised() == RECORDED, "see tests/promises/interface.py"


def test_each_removal_is_announced_and_done(today):
    for name, announcement in REMOVED.items():
        assert announcement in upgrade_steps(), name
        assert name not in today
        assert not exists(name)


def test_every_documented_name_is_still_there(today):
    assert [
        name for name in RECORDED if name not in today and (" " in name or not exists(name))
    ] == []


def test_every_call_and_command_accepts_its_documented_arguments(today):
    for name, before in RECORDED.items():
        if before is None:
            continue
        assert today[name] is not None, name
        if name.startswith("trioetcd "):
            assert set(before) <= set(today[name]), name
        else:
            assert broken(before, today[name]) == [], name


def test_programs_can_inspect_every_documented_signature(today):
    """Decorators and frameworks do that.  Quote a type that is imported under TYPE_CHECKING."""
    failed = set()
    for function in functions_of(name for name in today if " " not in name and exists(name)):
        try:
            with suppress(ValueError):  # a built-in function without a signature
                inspect.signature(function)
        except NameError as error:
            failed.add(f"{function.__module__}.{function.__qualname__}: {error}")
    assert failed == set()


def functions_of(names):
    """The functions and classes with these dotted names, and the classes' public methods."""
    for thing in filter(callable, map(pkgutil.resolve_name, names)):
        yield thing
        if inspect.isclass(thing):
            methods = inspect.getmembers(thing, inspect.isfunction)
            yield from (one for name, one in methods if name[0] != "_" or name[-1] == "_")


async def test_a_node_has_only_the_documented_attributes(today):
    async with open_node() as node:
        public = {f"trioetcd.Node.{name}" for name in dir(node) if not name.startswith("_")}
    assert public == {name for name in today if name.startswith("trioetcd.Node.")}


def broken(before, now):
    """What a call that fitted `before` may pass, or leave out, and `now` does not allow."""
    taken = {parameter.removeprefix("only ").removesuffix("=") for parameter in now}
    places = [parameter.removesuffix("=") for parameter in before if not is_named(parameter)]
    moved = [
        f"{old} is not at its place"
        for old, new in zip(places, [one.removesuffix("=") for one in now], strict=False)
        if old != new and not new.startswith("*")
    ]
    gone = [
        f"{name} is gone"
        for name in (parameter.removeprefix("only ").removesuffix("=") for parameter in before)
        if name not in taken and "**" not in "".join(now)
    ]
    passed = {parameter.removeprefix("only ") for parameter in before}  # optional ones keep "="
    required = [
        f"{parameter} is required"
        for parameter in now
        if not parameter.endswith("=")
        and "*" not in parameter
        and parameter.removeprefix("only ") not in passed
    ]
    return moved + gone + required


def is_named(parameter):
    """Whether it cannot be passed by its place."""
    return parameter.startswith(("only ", "*"))


@pytest.mark.parametrize(
    ("before", "now", "count"),
    [
        (["a", "b="], ["a", "b=", "c="], 0),
        (["a"], ["a", "only c="], 0),
        (["a"], ["a", "b"], 1),
        (["a", "b="], ["a"], 1),
        (["a", "b="], ["b=", "a="], 2),
        (["only c="], ["only c"], 1),
        (["a"], ["a="], 0),
    ],
)
def test_what_counts_as_broken(before, now, count):
    assert len(broken(before, now)) == count
