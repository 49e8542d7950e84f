"""The sandbox of the systemd unit: what a member says about a path that it may not write to."""

import errno
import re
import subprocess
import sys
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.architecture.source import ROOT
from tests.interop.processes import clean_environment, free_port
from tests.prerequisites import missing, require_program
from trioetcd.actors.backup.destination import DestinationError, Directory
from trioetcd.actors.wal.disk import RealDisk

UNIT = (ROOT / "deploy" / "systemd" / "trioetcd.service").read_text()
# Runs a command for which the directory in $0 is read-only, as ProtectSystem=strict does.
SANDBOX = 'mount --bind "$0" "$0" && mount -o remount,bind,ro "$0" && exec "$@"'


def last_words(mounts: str, directory: Path, flag: str) -> str:
    """The last line of a member that fails to start behind these mounts of `directory`."""
    sandbox = [require_program("unshare"), "--mount", "sh", "-c", mounts, directory]
    if subprocess.run([*sandbox, "true"], capture_output=True).returncode:
        missing("root, for a read-only mount")
    client, peer = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
    urls = f"--listen-client-urls={client}", f"--advertise-client-urls={client}"
    flags = f"--data-dir={directory.parent}/data", *urls, f"--listen-peer-urls={peer}"
    serve = Path(sys.executable).with_name("trioetcd"), "serve", *flags, flag
    done = subprocess.run(
        [*sandbox, *serve], env=clean_environment(), capture_output=True, text=True, timeout=60
    )
    assert done.returncode == 1
    return done.stderr.splitlines()[-1]


def test_the_unit_provides_the_directory_of_the_manuals_audit_log():
    manual = (ROOT / "docs" / "operate" / "install.md").read_text()
    [directory] = re.findall(r"ETCD_AUDIT_LOG=/var/log/(\w+)/", manual)
    assert f"\nLogsDirectory={directory}\n" in UNIT


@pytest.mark.realtime
@pytest.mark.parametrize(
    "flag",
    [
        "--data-dir={}/data",
        "--wal-dir={}/wal",
        "--audit-log={}/audit.log",
        "--log-outputs={}/member.log",
        "--listen-metrics-urls=unix://{}/socket",
    ],
)
def test_a_read_only_path_is_refused_with_the_setting_that_allows_it(flag: str, tmp_path: Path):
    (protected := tmp_path / "protected").mkdir()
    last = last_words(SANDBOX, protected, flag.format(protected))
    assert f"read-only file system (under systemd, add {protected} to ReadWritePaths=" in last
    assert "member failed" not in last


@pytest.mark.realtime
@pytest.mark.parametrize("around", ["ro", "rw"])
def test_a_mount_point_for_the_log_is_refused_with_the_remedy(around: str, tmp_path: Path):
    (wal := tmp_path / "mnt" / "wal").mkdir(parents=True)
    mounts = SANDBOX.replace(",ro", f",{around}").replace(
        "exec", 'mount -t tmpfs log "$0/wal" && exec'
    )
    assert "give a directory inside it" in last_words(mounts, wal.parent, f"--wal-dir={wal}")


@pytest.mark.parametrize("write", [Directory.begin, partial(Directory.put, data=b"")])
def test_a_read_only_archive_is_named_rather_than_one_of_its_folders(write, tmp_path, monkeypatch):
    monkeypatch.setattr(RealDisk, "create", Mock(side_effect=OSError(errno.EROFS, "read-only")))
    with pytest.raises(DestinationError, match=f"add {tmp_path} to ReadWritePaths="):
        write(Directory(str(tmp_path)), "folder/file")
