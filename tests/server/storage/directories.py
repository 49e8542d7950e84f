"""Real data directories of single members, and what operators do with them."""

import subprocess
from pathlib import Path

from tests.prerequisites import require_program
from trioetcd import NodeSettings, open_node
from trioetcd.cli.util.main import util


def snap_of(data_dir: Path) -> Path:
    return data_dir / "member" / "snap"


def is_linked(snap: Path) -> bool:
    link = snap / "db"
    return not link.is_symlink() and link.samefile(snap / "db.lmdb")


async def value_in(data_dir: Path) -> bytes:
    async with open_node(NodeSettings(data_dir=data_dir)) as node, node.client() as client:
        assert is_linked(snap_of(data_dir))
        return (await client.get("key")).value


async def write(data_dir: Path, value: str) -> None:
    async with open_node(NodeSettings(data_dir=data_dir)) as node, node.client() as client:
        await client.put("key", value)


def shell(command: str, directory: Path) -> None:
    require_program(command.split()[0])
    subprocess.run(command, shell=True, check=True, cwd=directory)


def restore(snapshot: Path, data_dir: Path) -> None:
    words = "snapshot", "restore", str(snapshot), f"--data-dir={data_dir}", "--skip-hash-check"
    assert util([*words, "--bump-revision=0"]) == 0
