"""All programs have one style of help, and show it without importing their code."""

import re
import subprocess
import sys

import pytest

from trioetcd.cli import help_pages
from trioetcd.cli.ctl.command import CATALOG as CTL
from trioetcd.cli.ctl.main import ctl
from trioetcd.cli.main import PROGRAMS, main
from trioetcd.cli.util.command import CATALOG as UTIL
from trioetcd.cli.util.main import util


def paths_of(catalog) -> list[tuple[str, ...]]:
    groups = [(word,) for word in catalog.entries]
    return sorted({(), *groups, *(one.path for one in catalog.all_commands())})


PATHS = [
    *((program,) for program in PROGRAMS if program != "manual"),  # it has no flags
    *(("ctl", *path) for path in paths_of(CTL)),
    *(("util", *path) for path in paths_of(UTIL)),
]


def test_every_help_has_the_same_layout(capsys):
    for path in PATHS:
        assert main([*path, "--help"]) == 0
        _, usage, rest = capsys.readouterr().out.partition(f"Usage:\n  trioetcd {' '.join(path)} ")
        assert usage, path
        assert re.fullmatch(r".*\[flags\]\n(\n[A-Z].*:\n(  [^\t\n]+\n)+)+", rest), path


@pytest.mark.slow
@pytest.mark.parametrize(("name", "run", "catalog"), [("ctl", ctl, CTL), ("util", util, UTIL)])
def test_the_parser_finds_the_same_page_as_the_shortcut(name: str, run, catalog, capsys):
    for path in paths_of(catalog):
        for words in ([*path, "--help"], ["-h", *path], ["help", *path]):
            assert run(words, name) == 0
            assert capsys.readouterr().out == help_pages.asked_for(name, words, name)


@pytest.mark.parametrize(
    "line",
    ["serve", "gateway start", "ctl get help", "ctl member", "ctl put -- -h", "ctl nosuch -h"],
)
def test_other_command_lines_are_left_to_the_parser(line: str):
    command, *words = line.split()
    assert help_pages.asked_for(command, words, "trioetcd") is None


def run_without(module: str, lines: list[tuple[str, ...]]) -> subprocess.CompletedProcess[str]:
    program = (
        f"import sys; sys.modules[{module!r}] = None; from trioetcd.cli.main import main; "
        f"sys.exit(any(main(line) for line in {lines!r}))"
    )
    return subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)


@pytest.mark.slow
def test_the_help_and_the_version_do_not_import_trio():
    done = run_without("trio", [("version",), ("help",), *((*path, "-h") for path in PATHS)])
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.slow
@pytest.mark.parametrize("module", ["trio", "lmdb"])
def test_the_version_of_serve_fails_without_a_dependency(module: str):
    """scripts/local-cluster.sh and the image's build check an installation with it."""
    done = run_without(module, [("serve", "--version")])
    assert done.returncode == 1
    assert f"import of {module} halted" in done.stderr
