"""`server/offline` decides and acts; its commands print, handle signals, and name the flags."""

import ast
import re
from pathlib import Path

from tests.architecture.risky_advice import literals
from tests.architecture.source import ROOT, imports_any, nodes_of, sources, tree_of

FILES = sources("trioetcd/server/offline")
FLAG_OR_COMMAND = re.compile(r"--[a-z]|`(trioetcd|etcdutl) ")


def prints(path: Path) -> bool:
    return any(isinstance(node, ast.Name) and node.id == "print" for node in nodes_of(path))


def flags_and_commands(path: Path) -> list[str]:
    return list(filter(FLAG_OR_COMMAND.search, literals(tree_of(ROOT / path))))


def test_offline_code_neither_prints_nor_handles_signals():
    assert [path for path in FILES if prints(path) or imports_any(path, "sys", "signal")] == []


def test_offline_code_names_no_flag_or_command():
    assert {str(path): found for path in FILES if (found := flags_and_commands(path))} == {}


def test_the_scans_find_these_things_in_a_command():
    command = Path("trioetcd/cli/util/commands/migrate.py")
    assert FILES
    assert prints(command)
    assert flags_and_commands(command)
