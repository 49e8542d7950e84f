"""The scheduled workflow runs every soak script, with arguments that the script accepts."""

import re
import subprocess
import sys

import pytest

from tests.architecture.source import ROOT

# Runs each script until it has parsed its arguments.
PARSE_ARGUMENTS = """
import argparse, runpy, sys

class Parsed(BaseException):
    pass

def parse_and_stop(parser, parse=argparse.ArgumentParser.parse_args):
    parse(parser)
    raise Parsed

argparse.ArgumentParser.parse_args = parse_and_stop
for run in sys.argv[1:]:
    sys.argv = run.split()
    try:
        runpy.run_module(f"scripts.soak.{sys.argv[0]}", run_name="__main__", alter_sys=True)
    except Parsed:
        print(run)
"""


def scheduled_runs() -> list[str]:
    """Return the name and the arguments of each script that `sweep.sh` runs."""
    script = (ROOT / "scripts/sweep.sh").read_text("utf-8").replace("SEED", "1")
    return re.findall(r'"(.+)"', script.partition("\nSOAK=(")[2].partition("\n)")[0])


def test_every_soak_script_is_scheduled():
    scripts = {path.stem for path in (ROOT / "scripts/soak").glob("*.py")}
    assert {run.split()[0] for run in scheduled_runs()} == scripts


@pytest.mark.slow
def test_every_soak_script_imports_and_accepts_its_arguments():
    command = [sys.executable, "-c", PARSE_ARGUMENTS, *scheduled_runs()]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert done.stdout.splitlines() == scheduled_runs(), done.stderr
