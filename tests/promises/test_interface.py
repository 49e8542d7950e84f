"""Programs and scripts written against an earlier release keep working.

`interface-N.json` is the public interface of release 0.N.0, whose commit `history.py` names.
"""

from __future__ import annotations

import asyncio
import json
import typing
from contextlib import closing
from pathlib import Path

import pytest
import trio

from tests.promises.interface import interface
from trioetcd.aio import Answer

RELEASED = {
    path.stem: json.loads(path.read_text())
    for path in sorted(Path(__file__).parent.glob("interface-*.json"))
}


@pytest.fixture(scope="module")
def today():
    return interface()


@pytest.mark.parametrize("release", RELEASED)
def test_every_name_of_a_release_is_still_there(release, today):
    assert not RELEASED[release].keys() - today.keys()


@pytest.mark.parametrize("release", RELEASED)
def test_every_call_and_command_accepts_its_released_arguments(release, today):
    for name, before in RELEASED[release].items():
        if before is None or hasattr(typing, name.rpartition(".")[2]):
            continue  # classes of `typing` are Python's own to change
        assert today[name] is not None, name
        if name.startswith("trioetcd "):
            assert set(before) <= set(today[name]), name
        else:
            assert broken(before, today[name]) == [], name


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


def test_an_answer_still_runs_a_function_in_the_calling_task():
    async def seven():
        return 7

    with closing(asyncio.new_event_loop()) as loop:
        answer = Answer(loop, lambda: None)
        trio.run(answer.run, seven)
        assert answer.result() == 7
