"""An application notices that its watch has lost the permission, on every route to the member."""

import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.interop.etcd_programs import program
from tests.interop.processes import clean_environment, running
from tests.interop.proxy_process import running_proxy
from tests.polling import wait_until

PATIENCE = 60  # seconds
SETUP = (
    *("user add root:r", "user grant-role root root", "user add app:a", "role add app"),
    *("role grant-permission app read a", "user grant-role app app", "put a first", "auth enable"),
)


@pytest.mark.parametrize(
    ("client", "proxy", "report"),
    [
        ("3.4", None, '"CompactRevision":3'),
        ("3.5", None, '"CompactRevision":3'),
        ("3.5", "trioetcd", '"CompactRevision":3'),
        ("3.5", "etcd-3.5.1", '"CompactRevision":3'),
        ("trioetcd", None, "permission denied"),
        ("trioetcd", "trioetcd", "permission denied"),
    ],
)
def test_the_watch_ends_with_an_error(client: str, proxy: str | None, report: str, tmp_path: Path):
    is_ours, output = client == "trioetcd", tmp_path / "output"
    ctl = [sys.executable, "-m", "trioetcd", "ctl"] if is_ours else [program(client, "etcdctl")]
    with ExitStack() as stack:
        member = endpoint = stack.enter_context(running("trioetcd", tmp_path, ["--bcrypt-cost=4"]))
        for line in SETUP:
            member.etcdctl(*line.split())
        if proxy:
            flag = f"--endpoints={member.address}"
            endpoint = stack.enter_context(running_proxy(tmp_path, flag, kind=proxy))
        flags = [f"--endpoints={endpoint.address}", "--user=app:a", f"--dial-timeout={PATIENCE}s"]
        watch = subprocess.Popen(
            [*ctl, *flags, "watch", "a", "--rev=2", "-w=json"],
            stdout=stack.enter_context(output.open("w")),
            stderr=subprocess.STDOUT,
            env=clean_environment(),
        )
        stack.enter_context(watch)
        stack.callback(watch.kill)
        wait_until(lambda: "mod_revision" in output.read_text(), PATIENCE, "the first event")
        member.etcdctl("--user=root:r", "user", "revoke-role", "app", "app")
        assert watch.wait(PATIENCE) != 0
    assert report in output.read_text()
