"""Runs the upgrade guide's program that converts the queue items of 0.4 and earlier."""

import subprocess
import sys

from tests.docs.blocks import file_in
from tests.promises.history import ROOT

COMMAND = [sys.executable, "-c", file_in(ROOT / "docs/operate/upgrade.md", "convert_queue.py")]


def convert_queue(url: str, *arguments: str, answer: str = "yes\n") -> subprocess.CompletedProcess:
    command = [*COMMAND, url, *arguments]
    return subprocess.run(command, input=answer, capture_output=True, text=True)
