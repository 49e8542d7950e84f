"""The commands of the hourly backup: which snapshots they delete when no save succeeds."""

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
        (["1", "2", "3", "13", "0.part", "99 own.txt"], ["16", "1.part"]),
        (["20 cut", "21 cut", "30", "31", "32"], ["33"]),
        (["1 own.db", "2 own.db", "30", "31", "32", "40 own.db", "40 own.db.part"], ["33"]),
    ],
)
def test_pruning_precedes_the_save_and_keeps_three_good_snapshots(tmp_path, kept, deleted):
    """Each file is described by its age in days.  The unit has named all but the operator's own."""
    with running("trioetcd", tmp_path / "member") as server:
        snapshot = save(server, tmp_path / "snapshot").read_bytes()
    (backups := tmp_path / "backups").mkdir()
    [pattern] = re.findall(r"\$\(date \+(\S+)\)", BACKUP.replace("%%", "%"))
    files = {}
    for one in kept + deleted:
        saved_at = time.time() - 86400 * int(re.match(r"\d+", one)[0])
        date = time.strftime(pattern, time.gmtime(saved_at))
        name = f"{date}-{one}" if "own" in one else f"{date}.db{'.part' * ('part' in one)}"
        path = files[one] = backups / name
        path.write_bytes(snapshot[:5000] if "cut" in one else snapshot)
        os.utime(path, (saved_at, saved_at))
    unit = BACKUP.replace("\\\n", " ").replace("/var/backups/etcd", str(backups))
    unit = unit.replace("/opt/trioetcd/bin", str(Path(sys.executable).parent))
    for command in re.findall(r"^ExecStartPre=-(.*)", unit, re.MULTILINE):
        subprocess.run(shlex.split(command), env=clean_environment(), check=True)
    assert [one for one, path in files.items() if path.exists()] == kept


@pytest.mark.realtime
@pytest.mark.parametrize(("status", "name"), [(0, r"[\d-]+\.db"), (3, "unconfirmed.snapshot")])
def test_an_unconfirmed_snapshot_fails_the_unit_and_is_no_hourly_one(tmp_path, status, name):
    (backups := tmp_path / "backups").mkdir()
    (program := tmp_path / "trioetcd").write_text(f'#!/bin/sh\ntouch "$4"\nexit {status}\n')
    program.chmod(0o755)
    unit = BACKUP.replace("\\\n", " ").replace("/var/backups/etcd", str(backups))
    unit = unit.replace("/opt/trioetcd/bin", str(tmp_path)).replace("%%", "%")
    [command] = re.findall(r"^ExecStart=(.*)", unit, re.MULTILINE)
    assert subprocess.run(shlex.split(command), check=False).returncode == status
    [file] = backups.iterdir()
    assert re.fullmatch(name, file.name)


def test_the_backup_has_the_sandbox_of_the_member():
    paragraphs = (UNITS / "trioetcd.service").read_text().split("\n\n")
    [sandbox] = [one for one in paragraphs if "ProtectSystem" in one]
    assert sandbox in BACKUP
