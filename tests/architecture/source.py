"""The source as the architecture tests see it."""

import ast
from collections.abc import Iterator
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent.parent
PACKAGES = ("wire", "actors", "trioetcd")


@cache
def tree_of(path: Path) -> ast.Module:
    return ast.parse(path.read_text(encoding="utf-8"))


@cache
def nodes_of(path: Path) -> tuple[ast.AST, ...]:
    """All nodes of a file's syntax tree. Walking a tree takes longer than parsing the file."""
    return tuple(ast.walk(tree_of(ROOT / path)))


def sources(*packages: str) -> list[Path]:
    """Python files of packages, as paths from the root."""
    found = [path for package in packages for path in (ROOT / package).rglob("*.py")]
    return sorted(path.relative_to(ROOT) for path in found)


def module_name(path: Path) -> str:
    """What a file is imported as: `wire` and `actors` are packages inside `trioetcd`."""
    name = ".".join(path.with_suffix("").parts).removesuffix(".__init__")
    return name if path.parts[0] not in ("wire", "actors") else f"trioetcd.{name}"


def statements(tree: ast.AST, *, type_only: bool = True) -> Iterator[ast.AST]:
    """All statements, also inside functions; without `type_only`, not those that only checkers see.

    Expressions are passed over: they hold no imports, and most of the nodes.
    """
    waiting = [tree]
    while waiting:
        node = waiting.pop()
        yield node
        if not type_only and isinstance(node, ast.If) and "TYPE_CHECKING" in ast.dump(node.test):
            waiting += node.orelse
            continue
        for name in ("body", "orelse", "finalbody", "handlers", "cases"):
            inner = getattr(node, name, None)
            if isinstance(inner, list):
                waiting += inner


@cache
def imports(path: Path, *, type_only: bool = False) -> frozenset[str]:
    """Full names of the modules (and names in them) that a file imports when it runs.

    With `type_only`, also those that it imports only for type checkers.
    """
    found: set[str] = set()
    for node in statements(tree_of(ROOT / path), type_only=type_only):
        if isinstance(node, ast.Import):
            found |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom) and node.module:
            found |= {node.module, *(f"{node.module}.{alias.name}" for alias in node.names)}
    return frozenset(found)


@cache
def files_by_module() -> dict[str, Path]:
    return {module_name(path): path for path in sources(*PACKAGES)}


@cache
def imported_files(path: Path, *, type_only: bool = False) -> frozenset[Path]:
    """The files of this project that a file imports, also inside functions."""
    known = files_by_module()
    names = imports(path, type_only=type_only)
    found = {known.get(name) or known.get(name.rpartition(".")[0]) for name in names}
    return frozenset(one for one in found if one is not None and one != path)


def imports_any(path: Path, *prefixes: str) -> set[str]:
    """The imports of a file that are one of these modules, or inside one."""
    return {
        name
        for name in imports(path)
        if any(name == prefix or name.startswith(prefix + ".") for prefix in prefixes)
    }
