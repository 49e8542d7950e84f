"""Finds the messages, findings and alerts that speak of deleting, moving, forcing or restoring."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from tests.architecture.source import PACKAGES, ROOT, sources, tree_of

ALERTS = "deploy/monitoring/alerts.yaml"
_RISKY = re.compile(
    r"(^|[#:;,(]|\b(or|and|then|first|so|otherwise|to|you|can|must|should))\s*"
    r"\b(delete|remove|move|restore|replace|rename|overwrite|wipe|force|rm|mv) "
    r"|\. (Delete|Remove|Move|Restore|Replace|Rename|Overwrite|Wipe|Force) "
    r"|--force|--replace|member remove|snapshot restore`|by deleting|The majority is lost"
    r"|empty data director|start (it|the \w+) without data"
)
_HELP = ("Flag", "Command", "Entry", "flag")  # these describe, and do not advise


class Entry(NamedTuple):
    """A line of risky_advice.txt."""

    path: str
    quote: str
    kind: str
    detail: str


def listed() -> Iterator[Entry]:
    path = ""
    for line in Path(__file__).with_suffix(".txt").read_text(encoding="utf-8").splitlines():
        if line.startswith(" "):
            quote, verdict = line.strip().split(" => ")
            kind, _, detail = verdict.partition(": ")
            yield Entry(path, quote, kind, detail)
        elif line and not line.startswith("#"):
            path = line


def in_source() -> list[tuple[str, str]]:
    """Each such text, with its file."""
    texts = [
        (path.as_posix(), text)
        for path in sources(*PACKAGES)
        for text in literals(tree_of(ROOT / path))
    ]
    alerts = (ROOT / ALERTS).read_text(encoding="utf-8")
    texts += [(ALERTS, text) for text in re.findall(r'remedy: "(.*)"', alerts)]
    return [(path, text) for path, text in texts if " " in text and _RISKY.search(text)]


def literals(node: ast.AST) -> Iterator[str]:
    """The strings in this node, without docstrings and help texts.  `…` stands for a field."""
    match node:
        case ast.Expr(ast.Constant()):
            pass
        case ast.Call(ast.Name(name) | ast.Attribute(ast.Name(name))) if name in _HELP:
            pass
        case ast.JoinedStr(parts):
            yield "".join(one.value if isinstance(one, ast.Constant) else "…" for one in parts)
        case ast.Constant(str(text)):
            yield text
        case _:
            for child in ast.iter_child_nodes(node):
                yield from literals(child)
