"""With a library that computes wrong checksums, nothing judges or changes a member's files."""

import os
import subprocess
import sys
import zlib
from pathlib import Path

import pytest
import trio

from tests.free_port import free_port
from trioetcd import NodeSettings, StartError, open_node
from trioetcd.wire.support import crc

pytestmark = pytest.mark.slow

COMMANDS = [
    "serve --data-dir=data --listen-client-urls={url} --advertise-client-urls={url}",
    "util verify data",
    "util salvage data --output=salvaged.db",
    "util snapshot restore data/member/snap/db --data-dir=new --skip-hash-check",
    "ctl defrag --data-dir=data",
    "ctl snapshot status data/member/snap/db",
    "ctl snapshot restore data/member/snap/db --data-dir=new --skip-hash-check",
]


async def run_member(root: Path) -> None:
    async with open_node(NodeSettings(data_dir=root / "data")) as node, node.client() as client:
        await client.put("key", "value")


def times_of_changes(root: Path) -> dict[Path, int]:
    return {path: path.stat().st_ctime_ns for path in root.rglob("*")}


@pytest.fixture(scope="module")
def root(tmp_path_factory) -> Path:
    """A folder with a stopped member's `data`."""
    trio.run(run_member, folder := tmp_path_factory.mktemp("member"))
    return folder


def run_with_wrong_library(command: str, root: Path, library: Path) -> tuple[int, str]:
    (library / "fastcrc").mkdir()
    (library / "fastcrc/__init__.py").touch()
    (library / "fastcrc/crc32.py").write_text("from zlib import crc32 as iscsi\n")
    words = command.format(url=f"http://127.0.0.1:{free_port()}").split()
    done = subprocess.run(
        [sys.executable, "-m", "trioetcd", *words],
        cwd=root,
        env=os.environ | {"PYTHONPATH": str(library)},
        capture_output=True,
        text=True,
        timeout=120,
    )
    return done.returncode, done.stderr


@pytest.mark.parametrize("command", COMMANDS)
def test_a_command_exits_with_the_cause(command: str, root: Path, tmp_path):
    before = times_of_changes(root)
    status, errors = run_with_wrong_library(command, root, tmp_path)
    assert status == 1
    assert "fastcrc computes wrong" in errors.splitlines()[-1]
    assert times_of_changes(root) == before


def test_a_command_that_reads_no_data_still_works(root: Path, tmp_path):
    assert run_with_wrong_library("util version", root, tmp_path) == (0, "")


async def test_an_embedded_member_raises_the_cause(root: Path, monkeypatch):
    before = times_of_changes(root)
    monkeypatch.setattr(crc, "crc32c", zlib.crc32)
    with pytest.raises(StartError, match="fastcrc computes wrong"):
        await run_member(root)
    assert times_of_changes(root) == before
