"""The application of embedded members, as processes that are killed, wiped, added and taken out."""

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.architecture.source import ROOT
from tests.free_port import free_port
from tests.polling import TIMEOUT_SECONDS, wait_until
from trioetcd import blocking


class Application:
    def __init__(self, directory: Path):
        self.directory = directory
        self.urls = {name: f"http://127.0.0.1:{free_port()}" for name in "abcd"}
        self.processes: dict[str, subprocess.Popen] = {}

    def start(self, *names):
        founders = ",".join(f"{name}={self.urls[name]}" for name in "abc")
        environ = os.environ | {"FOUNDERS": founders, "REPORT_SECONDS": "0.5"}
        starts = self.lines("serving")
        for name in names:
            command = [sys.executable, ROOT / "examples/embedded_workers.py", name, self.urls[name]]
            with open(self.directory / "out", "a") as out, open(self.directory / "err", "a") as err:
                self.processes[name] = subprocess.Popen(
                    command, cwd=self.directory, env=environ, stdout=out, stderr=err
                )
        wait_until(lambda: len(self.lines("serving")) == len(starts) + len(names))

    def end(self, name, number):
        process = self.processes.pop(name)
        process.send_signal(number)
        return process.wait(TIMEOUT_SECONDS)

    def lines(self, word):
        (self.directory / "out").touch()
        lines = map(str.split, (self.directory / "out").read_text().splitlines())
        return [words[1:] for words in lines if words[:1] == [word]]

    def retitle(self, at, title):
        """Change a setting, wait for a report with it, and return the members."""
        with blocking.open_client(
            f"unix://{self.directory}/{at}.sock", timeout=TIMEOUT_SECONDS
        ) as client:
            members = {member.name: member.id for member in client.cluster.members()}
            client.put("app/config/title", title)
        wait_until(lambda: self.lines(title))
        return members


@pytest.mark.realtime
def test_the_job_runs_once_per_period_whatever_happens_to_the_processes(tmp_path):
    app = Application(tmp_path)
    try:
        app.start(*"dcba")
        members = app.retitle("d", "first")
        assert sorted(members) == list("abcd")
        assert app.end("d", signal.SIGUSR1) == 0
        del members["d"]
        app.end("a", signal.SIGKILL)
        assert app.retitle("b", "second") == members
        shutil.rmtree(tmp_path / "a.etcd")
        app.start("a")
        app.end("b", signal.SIGKILL)
        assert app.retitle("a", "third") == members
        assert app.end("c", signal.SIGTERM) == 0
    finally:
        for name in list(app.processes):
            app.end(name, signal.SIGKILL)
    runs = [run for title in ("report", "first", "second", "third") for run in app.lines(title)]
    tokens = [int(token) for _, token in sorted(runs)]
    assert len({due for due, _ in runs}) == len(runs)
    assert tokens == sorted(set(tokens))
    assert "Traceback" not in (tmp_path / "err").read_text()
