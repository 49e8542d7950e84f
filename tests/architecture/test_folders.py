"""Neither folders nor modules import each other in a cycle."""

from collections import defaultdict
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

import pytest

from tests.architecture.source import PACKAGES, imported_files, sources

FILES = sources(*PACKAGES)


def graph_of(folder: Path) -> dict[str, set[str]]:
    """Which direct children of a folder import which others."""
    graph: dict[str, set[str]] = defaultdict(set)
    depth = len(folder.parts)
    for path in FILES:
        if path.parts[:depth] != folder.parts or path == folder / "__init__.py":
            continue
        child = path.parts[depth]
        for other in imported_files(path):
            if other.parts[:depth] == folder.parts and other.parts[depth] != child:
                graph[child].add(other.parts[depth])
    return graph


FOLDERS = sorted({parent for path in FILES for parent in path.parents})


@pytest.mark.parametrize("folder", FOLDERS, ids=str)
def test_the_children_of_a_folder_form_no_import_cycle(folder: Path):
    try:
        TopologicalSorter(graph_of(folder)).prepare()
    except CycleError as error:
        pytest.fail(" -> ".join(error.args[1]))


@pytest.mark.parametrize(
    ("packages", "type_only"),
    [
        (PACKAGES, False),
        (("wire", "actors", "trioetcd/server", "trioetcd/blocking", "trioetcd/compat"), True),
    ],
)
def test_modules_form_no_import_cycle(packages: tuple[str, ...], type_only: bool):
    """Imports inside functions count; a package's `__init__.py` only re-exports names."""
    graph = {
        path: imported_files(path, type_only=type_only)
        for path in sources(*packages)
        if path.name != "__init__.py"
    }
    try:
        TopologicalSorter(graph).prepare()
    except CycleError as error:
        pytest.fail(" -> ".join(map(str, error.args[1])))


def test_imports_are_found():
    assert "actors" in graph_of(Path())["trioetcd"]
    assert graph_of(Path("wire"))["tls"]
