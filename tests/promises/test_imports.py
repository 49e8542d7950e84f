"""Imports continue after those of earlier releases, and the last release continues after them."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.architecture.source import ROOT
from tests.interop.processes import clean_environment, running
from tests.promises.history import COMMITS, LAST_RELEASE, minor_of
from trioetcd.cli.tools.export.export_format import FileHeader, Item, tail


@pytest.mark.realtime
@pytest.mark.parametrize("version", [version for version in COMMITS if minor_of(version) >= 7])
def test_imported_keys_are_updated_and_own_keys_are_kept(version: str, sources, tmp_path: Path):
    old, file = sources[COMMITS[version]], tmp_path / "export"

    def import_with(source: Path, key: bytes, revision: int, since: int) -> int:
        item = Item(key, b"%d" % revision, revision)
        file.write_text(FileHeader(b"shop/", revision, since).line() + item.line() + tail(1))
        command = [sys.executable, "-m", "trioetcd", "ctl", f"--endpoints={server.address}"]
        environment = clean_environment(PYTHONPATH=str(source))
        return subprocess.run([*command, "import", file], cwd=source, env=environment).returncode

    with running("trioetcd", tmp_path) as server:
        server.etcdctl("put", "shop/password", "mine", version="3.5")
        assert import_with(old, b"shop/apple", 10, 0) == 0
        assert import_with(ROOT, b"shop/apple", 20, 10) == 0
        assert import_with(ROOT, b"shop/password", 30, 20) == 1
        assert import_with(sources[LAST_RELEASE], b"shop/apple", 30, 20) == 0
        found = server.etcdctl("get", "shop/", "--prefix", "--print-value-only", version="3.5")
    assert found.stdout.split() == ["30", "mine"]
