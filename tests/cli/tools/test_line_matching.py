"""Differences of texts are right, short, and cost work in proportion to the texts' length."""

import difflib
import random
from collections.abc import Callable

import pytest

from trioetcd.cli.tools.diff import difference_text
from trioetcd.cli.tools.values import line_matching
from trioetcd.cli.tools.values.line_matching import LineMatcher
from trioetcd.client import KeyValue

type Texts = tuple[list[str], list[str]]


def changed_lines(old: list[str], new: list[str]) -> int:
    """The number of removed and added lines, after checking that they turn `old` into `new`."""
    rebuilt, changed, end = [], 0, 0
    for kind, i1, i2, j1, j2 in LineMatcher(old, new).get_opcodes():
        assert i1 == end
        rebuilt += old[i1:i2] if kind == "equal" else new[j1:j2]
        changed += 0 if kind == "equal" else i2 - i1 + j2 - j1
        end = i2
    assert (rebuilt, end) == (new, len(old))
    return changed


@pytest.mark.parametrize("horizon", [1, 3, 64])
def test_the_difference_turns_the_old_text_into_the_new_one(horizon: int, monkeypatch):
    monkeypatch.setattr(line_matching, "HORIZON_EDITS", horizon)
    rng = random.Random(horizon)
    for _ in range(200):
        words = "abcdefghijklmnop"[: rng.randint(1, 16)]
        changed_lines(*(rng.choices(words, k=rng.randrange(25)) for _ in range(2)))


def numbered(count: int) -> list[str]:
    return [f"line {number}" for number in range(count)]


def every(step: int, lines: list[str], text: str = "changed") -> Texts:
    return lines, [line if number % step else text for number, line in enumerate(lines)]


def random_lines(count: int, seed: int) -> list[str]:
    return random.Random(seed).choices("abc", k=count)


@pytest.mark.parametrize(
    ("texts", "expected"),
    [
        (every(2, numbered(1000)), 1000),
        (every(10, ["a", "b"] * 500, "b"), 200),
        (every(100, random_lines(1000, 1)), 20),
        ((numbered(1000), numbered(1000)[200:] + numbered(200)), 400),
        ((random_lines(500, 1), random_lines(300, 2) + random_lines(500, 1)), 300),
    ],
    ids=["alternating", "periodic", "repeated", "moved block", "inserted block"],
)
def test_the_difference_is_no_longer_than_the_edit(texts: Texts, expected: int):
    assert changed_lines(*texts) <= expected


@pytest.mark.parametrize(
    "make",
    [
        lambda count: every(2, numbered(count)),
        lambda count: every(3, [f"line {number % 150}" for number in range(count)], "line 1"),
        lambda count: (random_lines(count, 1), random_lines(count, 2)),
        lambda count: (numbered(count), numbered(count)[::-1]),
    ],
    ids=["alternating", "periodic", "unrelated", "reversed"],
)
def test_ten_times_the_lines_take_ten_times_the_comparisons(
    make: Callable[[int], Texts], monkeypatch
):
    monkeypatch.setattr(line_matching, "HORIZON_EDITS", 8)
    uses = [0]

    class Line(str):
        def __eq__(self, other: object) -> bool:
            uses[-1] += 1
            return super().__eq__(other)

        def __hash__(self) -> int:
            uses[-1] += 1
            return super().__hash__()

    for count in (300, 3000):
        LineMatcher(*([*map(Line, lines)] for lines in make(count))).get_opcodes()
        uses.append(0)
    assert 0 < uses[1] < 15 * uses[0]


def test_hunks_have_the_format_of_a_unified_diff():
    old = numbered(20)
    new = ["first", *old[:5], *old[7:12], "other", *old[13:19]]
    sides = (KeyValue(b"k", "\n".join(lines).encode(), 1, 1, 1, 0) for lines in (old, new))
    hunks = list(difflib.unified_diff(old, new, n=1, lineterm=""))[3:]
    assert difference_text(*sides) == "~ k\n" + "".join(f"  {line}\n" for line in hunks)
