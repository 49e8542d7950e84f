"""trioetcd on macOS, as far as Linux can show it: without the names that macOS lacks."""

import errno
import os
import signal
import subprocess
import sys
import urllib.request
from http.cookiejar import CookieJar

import pytest

from tests.architecture.source import PACKAGES, ROOT, sources
from trioetcd.wire.support.portability import os_files


def disguised(*command: object) -> list[str]:
    return [sys.executable, "-m", "tests.platforms.disguise", *map(str, command)]


def run(command: list[str]) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True)


@pytest.mark.slow
def test_the_library():
    tests = "tests/platforms/portable_tests.py", "tests/platforms/disguised_tests.py"
    done = run(disguised("pytest", "-q", "-p", "no:cacheprovider", *tests))
    assert "7 passed, 1 skipped" in done.stdout, done.stdout + done.stderr


@pytest.mark.slow
def test_ctl_and_its_web_page(etcd):
    ctl = disguised("trioetcd", "ctl", "--endpoints", etcd.url)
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
            os_files.sync_data(7)
        else:
            with pytest.raises(OSError, match=os.strerror(number)):
                os_files.sync_data(7)
    assert synced == ([7] if number == errno.ENOTSUP else [])


@pytest.mark.slow
def test_only_one_package_asks_for_the_platform():
    asking = [path for path in sources(*PACKAGES) if "sys.platform" in (ROOT / path).read_text()]
    assert {str(path.parent) for path in asking} == {"wire/support/portability"}
