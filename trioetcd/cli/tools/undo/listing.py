"""Prints the keys of an undo: all of them to a file or pipe, and the first ones to a terminal."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable

from trioetcd.cli.tools.undo.plan import Action, Plan, Result
from trioetcd.wire.go import go_quote

TERMINAL_LINES = 100  # a terminal gets no further key after this many lines
LINE_CHARACTERS = 100  # a long value counts as the lines that it takes when it is wrapped
MAX_PREFIXES = 10  # in a summary


class Listing:
    """Passes the text of each key to `write`, and counts the keys that a terminal is spared."""

    def __init__(self, write: Callable[[str], None], *, is_terminal: bool) -> None:
        self._write = write
        self._is_terminal = is_terminal
        self._lines = 0
        self._hidden = 0

    def add(self, describe: Callable[[], str]) -> None:
        """`describe` is called only if the key is shown, since comparing values takes time."""
        if self._is_terminal and self._lines >= TERMINAL_LINES:
            self._hidden += 1
            return
        text = describe()
        self._lines += text.count("\n") + len(text) // LINE_CHARACTERS
        self._write(text)

    def summarize(self, plan: Plan) -> None:
        """If keys were not shown, print the planned changes by prefix."""
        if self._hidden:
            prefixes = "".join(f"  {line}\n" for line in _by_prefix(plan))
            heading = "  The whole change, by prefix:" if prefixes else ""
            self._write(
                f"... and {self._hidden} more keys.{heading}\n{prefixes}"
                "To see every key, add --dry-run and send the output to a file or a pager.\n"
            )


def _by_prefix(plan: Plan) -> list[str]:
    """One line for each of the largest groups, which end at the next slash after the selection."""
    groups: dict[bytes, Counter[Action]] = defaultdict(Counter)
    selected = plan.selection.key
    for change in plan.having(Result.PLANNED):
        end = change.key.find(b"/", len(selected) + 1) + 1
        groups[change.key[:end] or selected][change.action] += 1
    ordered = sorted(groups, key=lambda prefix: -groups[prefix].total())
    largest, rest = ordered[:MAX_PREFIXES], ordered[MAX_PREFIXES:]
    lines = [f"{go_quote(prefix)}: {numbers(groups[prefix], 'to {}')}" for prefix in largest]
    if rest:
        others = sum((groups[prefix] for prefix in rest), Counter[Action]())
        lines.append(f"{len(rest)} other prefixes: {numbers(others, 'to {}')}")
    return lines


def numbers(count: Counter[Action], form: str) -> str:
    """Such as "2 to create, 1 to delete"; `form` turns an action into words."""
    return ", ".join(f"{count[one]} {form.format(one)}" for one in Action if count[one])
