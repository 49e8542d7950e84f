"""Runs `trioetcd serve` with exactly the arguments that a test gives."""

import http.client
import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stderr
from io import StringIO
from pathlib import Path

import pytest

from tests.architecture.source import ROOT
from trioetcd.cli.main import main

DEADLINE = 60  # seconds, for anything a test waits for


def flags(data_dir: Path, client: int, peer: int) -> list[str]:
    return [
        f"--data-dir={data_dir}",
        f"--listen-client-urls=http://127.0.0.1:{client}",
        f"--advertise-client-urls=http://127.0.0.1:{client}",
        f"--listen-peer-urls=http://127.0.0.1:{peer}",
        f"--initial-advertise-peer-urls=http://127.0.0.1:{peer}",
    ]


def command(*arguments: str) -> list[str]:
    return [sys.executable, "-m", "trioetcd", "serve", *arguments]


@contextmanager
def serving(
    *arguments: str, said: str = "ready to serve client requests"
) -> Iterator[subprocess.Popen[str]]:
    """A server that has said so."""
    process = subprocess.Popen(command(*arguments), stderr=subprocess.PIPE, text=True, cwd=ROOT)
    try:
        assert process.stderr is not None
        for line in process.stderr:
            if json.loads(line)["msg"] == said:
                break
        else:
            pytest.fail(f"the server ended with status {process.wait(DEADLINE)}")
        yield process
    finally:
        process.kill()
        process.communicate(timeout=DEADLINE)


def refused(*arguments: str) -> tuple[int, str]:
    """Status and last line of a server that does not start: for that, this process will do."""
    with redirect_stderr(StringIO()) as said:
        status = main(("serve", *arguments))
    assert "Traceback" not in said.getvalue()
    return status, said.getvalue().strip().splitlines()[-1]


def page(port: int, path: str) -> tuple[int, bytes]:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=DEADLINE)
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read()
    finally:
        connection.close()
