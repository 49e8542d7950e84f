"""What an installation gains: one package, whichever way it is built."""

import subprocess
import sys
import venv
import zipfile
from pathlib import Path

import pytest

from tests.architecture.manual_references import references
from tests.architecture.source import PACKAGES, ROOT, module_name, sources

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Built from the source distribution, as an index has it."""
    home = tmp_path_factory.mktemp("wheel")
    build = [sys.executable, "-m", "uv", "build", "-p", sys.executable, "--no-build-isolation"]
    subprocess.run([*build, "-q", "-o", home, ROOT], check=True)
    [found] = home.glob("*.whl")
    return found


def test_a_wheel_installs_trioetcd_alone(wheel: Path):
    names = zipfile.ZipFile(wheel).namelist()
    folders = {name.split("/")[0] for name in names}
    assert {folder for folder in folders if not folder.endswith((".dist-info", ".data"))} == {
        "trioetcd"
    }


def test_a_wheel_has_every_module(wheel: Path):
    names = set(zipfile.ZipFile(wheel).namelist())
    modules = {module_name(path).replace(".", "/") for path in sources(*PACKAGES)}
    assert {m for m in modules if not names & {f"{m}.py", f"{m}/__init__.py"}} == set()
    assert "trioetcd/py.typed" in names


def test_a_wheel_has_the_units(wheel: Path):
    units = {
        f"trioetcd/cli/util/cluster/systemd/{path.name}" for path in ROOT.glob("deploy/systemd/*")
    }
    assert len(units) == 3
    assert units <= set(zipfile.ZipFile(wheel).namelist())


def test_a_wheel_has_the_pages_for_users_and_nothing_else_of_the_manual(wheel: Path):
    docs = ROOT / "docs"
    pages = {*docs.rglob("*.md"), docs / "reference/etcd.yaml"} - {*docs.glob("internals/*")}
    with zipfile.ZipFile(wheel) as archive:
        names = [name for name in archive.namelist() if name.startswith("trioetcd/docs/")]
        shipped = {name.removeprefix("trioetcd/"): archive.read(name) for name in names}
    assert shipped == {page.relative_to(ROOT).as_posix(): page.read_bytes() for page in pages}


@pytest.fixture(scope="module")
def programs(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The `bin` of an environment with the wheel, but without the dependencies."""
    programs = tmp_path_factory.mktemp("venv") / "bin"
    venv.create(programs.parent, symlinks=True)
    install = [sys.executable, "-m", "uv", "pip", "install", "-q", "--no-deps", "--no-cache"]
    subprocess.run([*install, "-p", programs / "python", wheel], check=True)
    return programs


def test_an_installed_wheel_has_the_changelog_and_the_alert_rules(programs: Path):
    shipped = (programs.parent / "share/trioetcd").iterdir()
    originals = (ROOT / "CHANGELOG.md", *ROOT.glob("deploy/monitoring/*alerts.yaml"))
    assert {one.name: one.read_bytes() for one in shipped} == {
        one.name: one.read_bytes() for one in originals
    }


def test_an_installed_wheel_shows_each_page_and_section_that_is_named(
    programs: Path, tmp_path: Path
):
    named = references()
    assert len(named) > 25
    for page, title in sorted(named):
        command = [programs / "trioetcd", "manual", page, *([title] if title else [])]
        shown = subprocess.check_output(command, cwd=tmp_path, env={}, encoding="utf-8")
        heading = shown.partition("\n")[0]  # the result of a search begins with a command
        assert heading.startswith("#"), (page, title)
        assert heading.lstrip("# ") == title or not title, (page, title)
