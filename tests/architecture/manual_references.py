"""Finds the texts that users see, and the pages and sections of the manual that they name."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

from tests.architecture.source import PACKAGES, ROOT, sources, tree_of

COMMAND = Path("trioetcd/cli/manual")  # its texts have examples of searches
_PUBLIC = ("aio", "blocking", "compat", "testing", "__init__.py", "errors.py", "op.py")
# A page's name ends the command, unless a quoted title follows.
_REFERENCE = re.compile(r"trioetcd manual (\w[\w./-]*\w)(?: '([^']+)')?( \w)?")


def texts_for_users() -> Iterator[tuple[Path, str]]:
    """Strings, public docstrings, and the files for the web page and for deployment."""
    for path in sources(*PACKAGES):
        if not path.is_relative_to(COMMAND):
            has_public_docstrings = path.parts[0] == "trioetcd" and path.parts[1] in _PUBLIC
            for text in _strings(tree_of(ROOT / path), has_public_docstrings):
                yield path, text
    for file in (*ROOT.glob("deploy/**/*"), *ROOT.glob("trioetcd/cli/tools/ui/static/**/*")):
        if file.is_file() and file.suffix not in (".md", ".pyc"):
            yield file.relative_to(ROOT), file.read_text(encoding="utf-8", errors="replace")


def references() -> set[tuple[str, str]]:
    """Each page that these texts name, with the title of the section, which may be empty."""
    found = set()
    for path, text in texts_for_users():
        for page, title, further_word in _REFERENCE.findall(text):
            assert not further_word, f"{path}: quote the title, or put the command into backticks"
            found.add((page, title))
    return found


def _strings(node: ast.AST, with_docstrings: bool) -> Iterator[str]:
    match node:
        case ast.Expr(ast.Constant()) if not with_docstrings:
            pass
        case ast.Constant(str(text)):
            yield text
        case _:
            for child in ast.iter_child_nodes(node):
                yield from _strings(child, with_docstrings)
