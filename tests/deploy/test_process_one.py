"""As process 1, the entry point and `serve` exit on a SIGTERM that arrives while they start."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.architecture.source import ROOT
from tests.interop.processes import clean_environment
from tests.prerequisites import missing, require_program

pytestmark = pytest.mark.realtime

SERVE = [str(Path(sys.executable).with_name("trioetcd")), "serve", "--version"]
ENTRYPOINT = [sys.executable, str(ROOT / "deploy" / "entrypoint.py"), *SERVE]
# Sends the signal when the program in sys.argv imports a module.
SITE = """
import os, sys
def on_event(event, arguments):
    if event == "import" and arguments[0] == {module!r} and sys.argv[0].endswith({program!r}):
        os.kill(os.getpid(), 15)
sys.addaudithook(on_event)
"""


@pytest.mark.parametrize(
    ("command", "program", "module"),
    [
        (SERVE, "trioetcd", "trioetcd.cli.main"),
        (SERVE, "trioetcd", "trio"),
        (ENTRYPOINT, "entrypoint.py", "trioetcd.server.config.server"),
        (ENTRYPOINT, "trioetcd", "trioetcd.__main__"),  # after the exec, before any handler
    ],
)
def test_sigterm_during_an_import_ends_process_one(tmp_path, command, program, module):
    if os.geteuid() != 0:
        missing("root")
    (tmp_path / "sitecustomize.py").write_text(SITE.format(program=program, module=module))
    done = subprocess.run(
        [require_program("unshare"), "--pid", "--fork", "--kill-child", *command],
        env=clean_environment(PYTHONPATH=f"{tmp_path}:{ROOT}"),
        capture_output=True,
    )
    assert (done.returncode, done.stdout, done.stderr) == (128 + signal.SIGTERM, b"", b"")
