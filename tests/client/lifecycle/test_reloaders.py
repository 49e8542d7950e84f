"""With the manual's advice, a web application has one worker, which runs the current code."""

import os
import signal
import subprocess
import sys
from contextlib import contextmanager

import pytest

from tests.architecture.source import ROOT
from tests.polling import wait_until
from tests.prerequisites import require_module

pytestmark = pytest.mark.realtime

DJANGO = """
import trioetcd
from django.core.wsgi import get_wsgi_application

application = get_wsgi_application()
client = trioetcd.blocking.open_client("http://127.0.0.1:2379")
client.queue("mails").run_worker(lambda job: print("welcome,", job.text, flush=True))
"""
SETTINGS = "SECRET_KEY, DEBUG, WSGI_APPLICATION = 'test', True, 'wsgi.application'"


@pytest.fixture
def wsgi(command, etcd, tmp_path):
    """The application's file.  It also prints a line when it starts a worker."""
    require_module("django" if "django" in command else "flask")
    code = DJANGO if "django" in command else (ROOT / "examples/workers/wsgi.py").read_text("utf-8")
    code = code.replace("http://127.0.0.1:2379", etcd.url).replace("app.run(", "app.run(port=0, ")
    code = code.replace("client.queue(", "print('new worker', flush=True); client.queue(")
    (tmp_path / "settings.py").write_text(SETTINGS)
    (tmp_path / "watchdog.py").write_text("raise ImportError")  # for Flask's default reloader
    (tmp_path / "wsgi.py").write_text(code)
    return tmp_path / "wsgi.py"


@contextmanager
def running(command, folder):
    """Yield a function that returns the output so far."""
    words, log = [sys.executable, *command.split()], folder / "output"
    with (
        log.open("a") as output,
        subprocess.Popen(words, cwd=folder, stdout=output, start_new_session=True) as server,
    ):
        try:
            yield log.read_text
        finally:
            os.killpg(server.pid, signal.SIGKILL)


@pytest.mark.parametrize(
    "command",
    [
        "-m flask run --port 0 --debug",
        "-m flask run --port 0 --reload",
        "wsgi.py",
        "-m django runserver --settings settings 127.0.0.1:0",
    ],
)
def test_only_the_reloaded_process_has_a_worker(etcd, wsgi, command):
    def has_reloaded():
        if output().count("new worker") > 1:
            return True
        wsgi.touch()  # the reloader may not have looked at the file yet
        return False

    queue = etcd.client.queue("mails")
    with running(command, wsgi.parent) as output:
        queue.put("first")
        queue.wait_until_empty(60)
        assert output().count("new worker") == 1
        edited = wsgi.with_suffix(".new")
        edited.write_text(wsgi.read_text().replace("welcome", "hello"))
        edited.replace(wsgi)
        wait_until(has_reloaded, 60)
        for number in range(4):
            queue.put(number)
            queue.wait_until_empty(60)
        assert (output().count("welcome"), output().count("hello")) == (1, 4)


@pytest.mark.parametrize(
    "command",
    [
        "-m flask run --port 0",
        "-m flask run --port 0 --debug --no-reload",
        "-c __import__('wsgi'),__import__('signal').pause()",
    ],
)
def test_a_server_without_a_reloader_has_a_worker(etcd, wsgi, command):
    with running(command, wsgi.parent) as output:
        etcd.client.queue("mails").put("first")
        wait_until(lambda: "welcome, first" in output(), 60)


@pytest.mark.parametrize("command", ["-m flask routes"])
def test_other_commands_start_no_worker(wsgi, command):
    output = subprocess.check_output([sys.executable, *command.split()], cwd=wsgi.parent)
    assert b"new worker" not in output
