"""The sandbox of the systemd unit: what a member says about a path that it may not write to."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.architecture.source import ROOT
from tests.interop.processes import clean_environment, free_port
from tests.prerequisites import missing, require_program

UNIT = (ROOT / "deploy" / "systemd" / "trioetcd.service").read_text()
# Runs a command for which the directory in $0 is read-only, as ProtectSystem=strict does.
SANDBOX = 'mount --bind "$0" "$0" && mount -o remount,bind,ro "$0" && exec "$@"'


def test_the_unit_provides_the_directory_of_the_manuals_audit_log():
    manual = (ROOT / "docs" / "operate" / "install.md").read_text()
    [directory] = re.findall(r"ETCD_AUDIT_LOG=/var/log/(\w+)/", manual)
    assert f"\nLogsDirectory={directory}\n" in UNIT


@pytest.mark.realtime
@pytest.mark.sweep("wal-dir", "audit-log")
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
    sandbox = [require_program("unshare"), "--mount", "sh", "-c", SANDBOX, protected]
    if subprocess.run([*sandbox, "true"], capture_output=True).returncode:
        missing("root, for a read-only mount")
    client, peer = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
    urls = f"--listen-client-urls={client}", f"--advertise-client-urls={client}"
    flags = f"--data-dir={tmp_path}/data", *urls, f"--listen-peer-urls={peer}"
    serve = Path(sys.executable).with_name("trioetcd"), "serve", *flags, flag.format(protected)
    done = subprocess.run(
        [*sandbox, *serve], env=clean_environment(), capture_output=True, text=True, timeout=60
    )
    last = done.stderr.splitlines()[-1]
    assert done.returncode == 1
    assert f"read-only file system (under systemd, add {protected} to ReadWritePaths=" in last
    assert "member failed" not in last
