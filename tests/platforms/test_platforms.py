"""trioetcd on macOS and Windows, as far as Linux can show it: without the names that they lack."""

from __future__ import annotations

import errno
import os
import signal
import subprocess
import sys
import urllib.request
from http.cookiejar import CookieJar

import pytest

from tests.architecture.source import PACKAGES, ROOT, sources
from trioetcd.wire.support import portability

PLATFORMS = pytest.mark.parametrize("name", ["darwin", "win32"])


def disguised(name: str, *command: object) -> list[str]:
    return [sys.executable, "-m", "tests.platforms.disguise", name, *map(str, command)]


def run(command: list[str]) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True)


@pytest.mark.slow
@PLATFORMS
def test_the_library(name):
    tests = "tests/platforms/portable_tests.py", "tests/platforms/disguised_tests.py"
    done = run(disguised(name, "pytest", "-q", "-p", "no:cacheprovider", *tests))
    assert "6 passed, 1 skipped" in done.stdout, done.stdout + done.stderr


@pytest.mark.slow
@PLATFORMS
def test_ctl_and_its_web_page(name, etcd):
    ctl = disguised(name, "trioetcd", "ctl", "--endpoints", etcd.url)
    assert run([*ctl, "put", "a", "1"]).stdout == "OK\n"
    ui = [*ctl, "ui", "--port=0", "--browser=false"]
    with subprocess.Popen(ui, cwd=ROOT, stdout=subprocess.PIPE, text=True) as process:
        try:
            browser = urllib.request.build_opener(urllib.request.HTTPCookieProcessor(CookieJar()))
            with browser.open(process.stdout.readline().strip()) as page:
                assert b"<html" in page.read()
        finally:
            process.send_signal(signal.SIGINT)
    assert process.returncode == 0


@pytest.mark.slow
def test_serve_refuses_in_one_line_on_windows(tmp_path):
    done = run(disguised("win32", "trioetcd", "serve", "--data-dir", tmp_path / "data"))
    [line] = (done.stdout + done.stderr).splitlines()
    assert "not supported on Windows" in line
    assert done.returncode == 1
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("number", [errno.ENOTSUP, errno.EIO, errno.ENOSPC])
def test_fsync_replaces_a_full_sync_only_where_that_is_not_supported(number, monkeypatch):
    def fail(*_):
        raise OSError(number, os.strerror(number))

    synced = []
    with monkeypatch.context() as patch:
        patch.setattr(sys, "platform", "darwin")
        patch.setattr("fcntl.F_FULLFSYNC", 51, raising=False)
        patch.setattr("fcntl.fcntl", fail)
        patch.setattr(os, "fsync", synced.append)
        if number == errno.ENOTSUP:
            portability.sync_data(7)
        else:
            with pytest.raises(OSError, match=os.strerror(number)):
                portability.sync_data(7)
    assert synced == ([7] if number == errno.ENOTSUP else [])


@pytest.mark.slow
def test_only_one_module_asks_for_the_platform():
    asking = [path for path in sources(*PACKAGES) if "sys.platform" in (ROOT / path).read_text()]
    assert list(map(str, asking)) == ["wire/support/portability.py"]
