"""The commands of the hourly backup: which snapshots they delete when no save succeeds."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
import time
from pathlib import Path

import pytest

from tests.architecture.source import ROOT
from tests.interop.processes import clean_environment, running
from tests.interop.snapshots import save

UNITS = ROOT / "deploy" / "systemd"
BACKUP = (UNITS / "trioetcd-backup.service").read_text()


@pytest.mark.realtime
@pytest.mark.parametrize(
    ("kept", "deleted"),
    [
        (["1.db", "2.db", "3.db", "13.db", "0.db.part", "99.txt"], ["16.db", "1.db.part"]),
        (["20 cut.db", "21 cut.db", "30.db", "31 by hand.db", "32.db"], ["33 by hand.db"]),
    ],
)
def test_pruning_precedes_the_save_and_keeps_three_good_snapshots(tmp_path, kept, deleted):
    """Each name begins with the file's age in days."""
    with running("trioetcd", tmp_path / "member") as server:
        snapshot = save(server, tmp_path / "snapshot").read_bytes()
    (backups := tmp_path / "backups").mkdir()
    for name in kept + deleted:
        (backups / name).write_bytes(snapshot[:5000] if "cut" in name else snapshot)
        saved_at = time.time() - 86400 * int(re.match(r"\d+", name)[0])
        os.utime(backups / name, (saved_at, saved_at))
    unit = BACKUP.replace("\\\n", " ").replace("/var/backups/etcd", str(backups))
    unit = unit.replace("/opt/trioetcd/bin", str(Path(sys.executable).parent))
    for command in re.findall(r"^ExecStartPre=-(.*)", unit, re.MULTILINE):
        subprocess.run(shlex.split(command), env=clean_environment(), check=True)
    assert sorted(path.name for path in backups.iterdir()) == sorted(kept)


def test_the_backup_has_the_sandbox_of_the_member():
    paragraphs = (UNITS / "trioetcd.service").read_text().split("\n\n")
    [sandbox] = [one for one in paragraphs if "ProtectSystem" in one]
    assert sandbox in BACKUP
