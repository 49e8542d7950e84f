"""Who may import whom: `wire <- actors <- trioetcd`, and only the actors' own modules know Trio."""

import subprocess
import sys
from graphlib import TopologicalSorter
from pathlib import Path

import pytest

from tests.architecture.source import (
    ROOT,
    imported_files,
    imports_any,
    module_name,
    sources,
)

CONCEPTS = sorted(
    path.name
    for path in (ROOT / "actors").iterdir()
    if path.is_dir() and path.name not in ("kernel", "__pycache__")
)
KERNEL_MAY_IMPORT = {Path("wire/support/invariant.py")}  # a tool, not a layer
# The backup actor has several tasks, which would be too much for its `actor.py`.
BACKUP_TASKS = {
    Path(f"actors/backup/{name}.py") for name in ("access", "cleaning", "listing", "shipping")
}
# The backend actor has several jobs that wait for its executor.
BACKEND_JOBS = {
    Path(f"actors/backend/{name}.py")
    for name in ("committer", "defragmenter", "installer", "state", "verifier")
}


def is_core(path: Path) -> bool:
    knows_trio = path.name == "actor.py" or path in BACKUP_TASKS | BACKEND_JOBS
    return path.parts[0] == "actors" and path.parts[1] in CONCEPTS and not knows_trio


def imported_from(package: str, *folders: str) -> dict[str, list[str]]:
    """By file of a package: what it imports from these folders."""
    found = {}
    for path in sources(package):
        wrong = [other for other in imported_files(path) if any(map(other.is_relative_to, folders))]
        if wrong:
            found[str(path)] = sorted(map(str, wrong))
    return found


@pytest.mark.parametrize(
    ("package", "forbidden"),
    [
        ("wire", ("actors", "trioetcd")),
        ("wire/http2", ("wire/grpc",)),
        ("actors", ("trioetcd",)),
        ("trioetcd/client", ("actors", "trioetcd/server", "trioetcd/cli")),
        ("trioetcd/server/api", ("trioetcd/server/node", "trioetcd/server/config")),
        ("trioetcd/server/peer", ("trioetcd/server/node",)),
        ("trioetcd/server", ("trioetcd/cli", "trioetcd/testing")),
        ("trioetcd/server", ("trioetcd/grpc_proxy",)),
        ("trioetcd/grpc_proxy", ("trioetcd/cli", "trioetcd/testing")),
        ("trioetcd/cli", ("trioetcd/testing",)),
        ("trioetcd/cli/ctl", ("trioetcd/cli/tools",)),
        ("trioetcd/cli/util", ("trioetcd/cli/tools",)),
    ],
)
def test_imports_go_one_way(package: str, forbidden: tuple[str, ...]):
    assert sources(package)
    assert imported_from(package, *forbidden) == {}


@pytest.mark.parametrize("folder", ["api", "config", "healing", "peer", "storage"])
def test_the_folders_that_integrity_uses_do_not_even_import_its_types(folder: str):
    files = sources(f"trioetcd/server/{folder}")
    imported = {other for path in files for other in imported_files(path, type_only=True)}
    assert imported
    assert imported.isdisjoint(sources("trioetcd/server/integrity"))


def test_the_product_does_not_import_its_tests():
    files = sources("wire", "actors", "trioetcd")
    assert [str(path) for path in files if imports_any(path, "tests")] == []


def test_the_kernel_knows_no_layer():
    layers = ("wire", *(f"actors/{concept}" for concept in CONCEPTS))
    broken = {
        str(path): found
        for path in sources("actors/kernel")
        if (
            found := {
                other
                for other in imported_files(path) - KERNEL_MAY_IMPORT
                if any(map(other.is_relative_to, layers))
            }
        )
    }
    assert broken == {}


def test_concepts_import_each_other_one_way():
    graph = {
        concept: {
            other
            for other in CONCEPTS
            if other != concept and imported_from(f"actors/{concept}", f"actors/{other}")
        }
        for concept in CONCEPTS
    }
    order = list(TopologicalSorter(graph).static_order())  # raises CycleError
    assert order.index("raft") < order.index("apply")


def test_only_the_actor_of_a_concept_knows_trio():
    broken = {
        str(path): found
        for path in sources("actors")
        if is_core(path) and (found := imports_any(path, "trio", "trioetcd.actors.kernel"))
    }
    assert broken == {}


def test_every_concept_is_looked_at():
    assert {"raft", "wal", "mvcc", "lease", "watch", "backend", "cluster"} <= set(CONCEPTS)


def test_cores_load_where_there_is_no_trio():
    modules = [module_name(path) for path in sources("actors") if is_core(path)]
    assert len(modules) > 40
    program = (
        "import sys\n"
        "sys.modules['trio'] = None\n"  # importing it now fails
        f"for name in {modules!r}:\n"
        "    __import__(name)\n"
    )
    subprocess.run([sys.executable, "-c", program], check=True, cwd=ROOT)
