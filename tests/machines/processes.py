"""Runs the programs of the host, and reports the progress."""

import shlex
import subprocess
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
COMMAND_SECONDS = 900.0

_began = time.monotonic()


class CommandFailed(Exception):
    """A command has failed, or has run out of time."""

    def __init__(self, command: str, problem: str, output: str) -> None:
        super().__init__(f"{command}\n{problem}:\n{output}")
        self.problem = problem
        self.output = output


def report(text: str) -> None:
    """Print a line with the minutes and seconds since the start."""
    minutes, seconds = divmod(int(time.monotonic() - _began), 60)
    print(f"[{minutes:02}:{seconds:02}] {text}", flush=True)


def run(*words: str | Path, stdin: str = "", seconds: float = COMMAND_SECONDS) -> str:
    """Return the standard output of a command, or raise CommandFailed."""
    command = list(map(str, words))
    try:
        done = subprocess.run(
            command, input=stdin.encode(), capture_output=True, timeout=seconds, check=False
        )
    except subprocess.TimeoutExpired as error:
        problem, output = f"took more than {seconds:g} s", [error.stdout, error.stderr]
    else:
        if done.returncode == 0:
            return done.stdout.decode(errors="replace")
        problem, output = f"exited with {done.returncode}", [done.stdout, done.stderr]
    text = b"".join(filter(None, output)).decode(errors="replace")
    raise CommandFailed(shlex.join(command), problem, text)


def write(path: Path, text: str, mode: int = 0o644) -> None:
    """Write a file, and create the folders above it."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(mode)
