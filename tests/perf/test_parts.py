"""scripts/bench/cpu/parts.py divides CPU time completely, among parts that exist."""

import ast
import os
import sys
from collections import Counter
from functools import partial
from pathlib import Path

import pytest
import trio._core._run

from scripts.bench.cpu.part_table import PARTS, REST, part_of, place_of
from scripts.bench.cpu.parts import Usage, table
from scripts.bench.cpu.sampler import Samples, read_samples
from tests.architecture.source import ROOT, sources, tree_of

KEYS = [key for keys in PARTS.values() for key in keys]
TRIO = "Trio: waiting, task switches, inboxes"


def test_every_folder_has_one_part():
    files = [
        path.relative_to("trioetcd") if path.parts[0] == "trioetcd" else path
        for path in sources("wire", "actors", "trioetcd/server")
    ]
    folders = {"/".join(file.parts[:2]) + "/" for file in files if len(file.parts) > 2}
    assert folders - set(KEYS) == set()
    without = [file for file in files if part_of(f"{file}:f") is None and file.stem != "__init__"]
    assert without == []
    assert [key for key, times in Counter(KEYS).items() if times > 1] == []


@pytest.mark.parametrize("key", [key for key in KEYS if key != "trio/_core/"])
def test_the_table_names_what_exists(key: str):
    name, _, function = key.partition(":")
    path = next(path for path in (ROOT / name, ROOT / "trioetcd" / name) if path.exists())
    assert path.is_dir() == name.endswith("/")
    if function:
        assert any(found.startswith(function) for found in functions_of(path))


def functions_of(path: Path) -> list[str]:
    found = []
    for node in tree_of(path).body:
        inner = node.body if isinstance(node, ast.ClassDef) else [node]
        prefix = f"{node.name}." if isinstance(node, ast.ClassDef) else ""
        kinds = (ast.FunctionDef, ast.AsyncFunctionDef)
        found += [prefix + one.name for one in inner if isinstance(one, kinds)]
    return found


def test_trios_loop_is_recognized():
    assert part_of(place_of(trio._core._run.__file__, "unrolled_run")) == TRIO


@pytest.mark.parametrize(
    ("stack", "part", "function"),
    [
        (["trioetcd/actors/raft/core/log.py"], "raft", "actors/raft/core/log.py:named"),
        (
            ["trioetcd/actors/raft/core/log.py", "h2/frames.py"],
            "raft",
            "actors/raft/core/log.py:named",
        ),
        (
            ["trioetcd/actors/raft/core/log.py", "trioetcd/wire/pb/varint.py"],
            "raft",
            "wire/pb/varint.py:named",
        ),
        (["trioetcd/wire/tls/stream.py", "trio/_core/_run.py"], TRIO, "trio/_core/_run.py:named"),
        (["h2/frames.py"], REST, "others"),
    ],
)
def test_a_sample_counts_for_the_innermost_part(
    stack: list[str], part: str, function: str, tmp_path: Path
):
    samples = Samples(tmp_path)

    def call() -> None:
        samples.take(0, sys._getframe())

    for path in reversed(stack):
        call = partial(function_in(f"/lib/{path}"), call)
    call()
    call()
    assert +read_samples(tmp_path, os.getpid()) == {(part, function): 2}


def function_in(path: str):
    """A function that calls another one, and whose code says that it is from this file."""
    scope: dict = {}
    exec(compile("def named(other): other()", path, "exec"), scope)
    return scope["named"]


def test_rows_add_up():
    samples = Counter({("raft", "a"): 90, ("TLS", "b"): 9, (REST, "c"): 1})
    used = Usage(1000, loop_seconds=0.4, thread_seconds=0.1, kernel_seconds=0.2, samples=samples)
    _, _, *rows = table({"put:1x1": used}, {"put:1x1": 300.0})
    assert rows == [
        "| TLS | 36 |",
        "| raft | 360 |",
        "| other threads: database's commit, long syncs | 100 |",
        "| the rest | 4 |",
        "| **all** | 500 |",
        "| of it in the kernel | 200 |",
        "| all, Go's etcd 3.5.1 | 300 |",
    ]
