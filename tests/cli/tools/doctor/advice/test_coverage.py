"""Every finding that has advice, and every line of advice, has a test in this folder.

The texts are read from the source of `doctor`.  A test claims a text by quoting it to
`Reader.expect` or `Reader.run_advised`, which fail unless `doctor` has printed it.
"""

import ast
import re
from collections.abc import Iterable, Iterator
from functools import cache
from pathlib import Path

import pytest

from tests.architecture.source import ROOT
from trioetcd.cli.ctl.command import all_commands
from trioetcd.cli.ctl.flags import GLOBAL
from trioetcd.cli.util.command import all_commands as all_util_commands
from trioetcd.server.config.flags import BY_NAME
from trioetcd.server.healing.decision import remedies

pytestmark = pytest.mark.slow
DOCTOR, TESTS = ROOT / "trioetcd/cli/tools/doctor", Path(__file__).parent
WITHOUT_FINDINGS_OF_DOCTOR = ("advice.py", "migrate.py", "reclaim.py")
# No repeatable test controls the page cache, or the duration of a garbage collection.
NOT_FOLLOWED = {
    "# give the member enough memory to cache its whole database",
    "# keep fewer connections, watches and leases at one member",
}
FIELD = "…"  # stands for a field of an f-string


@cache
def modules(folder: Path) -> list[ast.Module]:
    files = (file for file in folder.rglob("*.py") if file.name not in WITHOUT_FINDINGS_OF_DOCTOR)
    return [ast.parse(file.read_text(encoding="utf-8")) for file in files]


def texts(nodes: Iterable[ast.AST]) -> Iterator[str]:
    """The string literals in these nodes."""
    for node in nodes:
        if isinstance(node, ast.JoinedStr):
            yield "".join(map(text_of, node.values))
        elif isinstance(node, ast.Constant) and isinstance(node.value, str):
            yield node.value
        else:
            yield from texts(ast.iter_child_nodes(node))


def text_of(part: ast.Constant | ast.FormattedValue) -> str:
    """A part of an f-string.  The advice that `doctor` shares with the members is filled in."""
    if isinstance(part, ast.Constant):
        return part.value
    return getattr(remedies, ast.unparse(part.value), FIELD)


def nodes_of(kind: type, trees: Iterable[ast.AST]) -> list:
    return [node for tree in trees for node in ast.walk(tree) if isinstance(node, kind)]


def calls(trees: Iterable[ast.AST], *names: str) -> list[ast.Call]:
    return [call for call in nodes_of(ast.Call, trees) if ast.unparse(call.func).endswith(names)]


def advice_lines() -> set[str]:
    found = (text for text in texts(modules(DOCTOR)) if re.match("# |trioetcd (ctl|util) ", text))
    return {text for text in found if text.replace("trioetcd ctl", "").strip(f"# {FIELD}")}


def headlines() -> Iterator[str]:
    """The literals of which `Finding.what` is made, where a finding has advice."""
    for function in nodes_of(ast.FunctionDef, modules(DOCTOR)):
        assignments = nodes_of(ast.Assign, [function])
        for call in calls([function], "Finding", "Finding.about"):
            _, what, _, *fix = [*call.args, *call.keywords]
            if fix and ast.unparse(fix[0]) != "()":
                name = ast.unparse(what)
                values = [one.value for one in assignments if ast.unparse(one.targets[0]) == name]
                yield from texts(values or [what])


def test_each_finding_with_advice_is_caused_by_a_test():
    expected = [*texts(one for call in calls(modules(TESTS), ".expect") for one in call.args)]
    longest = (max(text.split(FIELD), key=len).strip() for text in headlines())
    parts = {part.removeprefix("has ") for part in longest}  # "have" for several members
    assert len(parts) > 30
    assert {part for part in parts if not any(part in one for one in expected)} == set()


def test_each_line_of_advice_is_followed_by_a_test():
    lines, tests = advice_lines(), modules(TESTS)
    followed = set()
    for quote in texts(one for one in nodes_of(ast.keyword, tests) if one.arg == "advice"):
        whole = {line for line in lines if line.rstrip(FIELD) == quote}
        meant = whole or {line for line in lines if quote in line}
        if len(meant) == 1:  # a vague quote claims nothing
            followed |= meant
    for command in texts(one.args[0] for one in calls(tests, "run_advised", "run_advised_util")):
        followed |= {line for line in lines if re.match(rf"[# ]*trioetcd \w+ {command}", line)}
    assert lines - followed == NOT_FOLLOWED


def test_the_flags_that_doctor_names_exist():
    commands = [*all_commands(), *all_util_commands()]
    flags = {*BY_NAME, *GLOBAL, *(name for command in commands for name in command.flags)}
    text = "\n".join(advice_lines())
    assert set(re.findall(r"--([a-z-]*[a-z])\b(?!-)", text)) <= flags
