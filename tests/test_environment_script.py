"""How the scripts get a Python and a .venv on machines that lack something, with real Pythons."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.architecture.source import ROOT
from tests.prerequisites import require_program

pytestmark = pytest.mark.slow

WITH_PIP = "provide_venv; source .venv/bin/activate; python -m pip --version"
PROGRAMS = (  # for the scripts and for pyenv
    *("awk", "basename", "bash", "cat", "chmod", "cp", "cut", "diff", "dirname", "env", "grep"),
    *("head", "ln", "mkdir", "mktemp", "readlink", "rm", "sed", "sort", "tar", "touch", "tr"),
    *("uname", "xargs"),
)
# Like pyenv's shims, it starts the program of the chosen version, or else the system's.
SHIM = """
version=${PYENV_VERSION:-$(cat .python-version)}
for program in "ROOT"/versions/"$version".*/bin/"${0##*/}" "SYSTEM/${0##*/}"; do
    [ ! -x "$program" ] || exec "$program" "$@"
done
echo "pyenv: version $version is not installed" >&2
exit 127
"""


class Machine:
    """A clone, and a PATH that has only the Pythons that a test adds."""

    def __init__(self, home: Path) -> None:
        self.bin, self.clone = home / "usr/bin", home / "a clone"
        self.bin.mkdir(parents=True)
        self.path = [self.bin]
        self.clone.mkdir()
        script = (ROOT / "scripts/environment.sh").read_text()
        self._script = script.replace("/usr/bin", str(self.bin))
        (self.clone / "scripts").mkdir()
        (self.clone / "scripts/environment.sh").write_text(self._script)
        for name in (".python-version", ".gitignore", "scripts/cpython.sh", "scripts/on-python.sh"):
            shutil.copy(ROOT / name, self.clone / name)
        for name in PROGRAMS:
            (self.bin / name).symlink_to(require_program(name))

    def add(self, name: str | Path, command: str) -> Path:
        program = self.bin / name
        program.parent.mkdir(parents=True, exist_ok=True)
        program.write_text(f"#!/bin/sh\n{command}\n")
        program.chmod(0o755)
        return program

    def add_python(self, name: str | Path, defect: str = "pass") -> Path:
        site = self.bin / f"{name}.site"
        site.mkdir(parents=True)
        # The environments that it creates keep their own path.
        path = str(self.bin / name)
        rename = f"if sys.executable == {sys.executable!r}: sys.executable = {path!r}"
        (site / "sitecustomize.py").write_text(f"import sys; {defect}\n{rename}")
        return self.add(name, f'PYTHONPATH="{site}" exec "{sys.executable}" "$@"')

    def add_pyenv(self, kind: str, *releases: str) -> list[Path]:
        """Add a pyenv outside HOME, with these releases.  Return the `python3` of each."""
        root = self.clone.with_name("pyenv")
        for release in releases:
            folder = root / f"versions/{release}.1/bin"
            claim = f"sys.version_info = ({release.replace('.', ', ')}, 1, 'final', 0)"
            python = self.add_python(folder / "python3", claim)
            for name in ("python", f"python{release}"):
                (folder / name).symlink_to(python)
        self.path.insert(0, root / "shims")
        if kind == "real":
            pyenv = shutil.which("pyenv") or pytest.skip("needs pyenv; the stand-in has run")
            self.run(f"PYENV_ROOT='{root}' '{pyenv}' rehash")
        else:
            shim = SHIM.replace("ROOT", str(root)).replace("SYSTEM", str(self.bin))
            for name in ("python", "python3", *(f"python{release}" for release in releases)):
                self.add(root / "shims" / name, shim)
        return [root / f"versions/{release}.1/bin/python3" for release in releases]

    def run(self, commands: str, status: int = 0) -> str:
        done = subprocess.run(
            [require_program("bash"), "-euc", self._script + commands],
            cwd=self.clone,
            env={"PATH": ":".join(map(str, self.path)), "HOME": str(self.clone)},
            capture_output=True,
            text=True,
        )
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout + done.stderr


TOO_OLD = "sys.version_info = (3, 13)"
NO_VENV = "sys.modules['ensurepip'] = None"
NO_SSL = "sys.modules['_ssl'] = None"


@pytest.fixture
def machine(tmp_path: Path) -> Machine:
    return Machine(tmp_path)


@pytest.mark.parametrize("defect", [TOO_OLD, NO_VENV, NO_SSL])
def test_another_python_replaces_an_unsuitable_python3(machine: Machine, defect: str):
    machine.add_python("python3", defect)
    other = machine.add_python("python3.14")
    assert machine.run("choose_python") == f"{other}\n"


def test_a_suitable_python3_is_preferred_unless_another_is_chosen(machine: Machine):
    usual, other = map(machine.add_python, ("python3", "python3.15"))
    assert machine.run("choose_python") == f"{usual}\n"
    assert machine.run("PYTHON=python3.15 choose_python") == f"{other}\n"
    assert "PYTHON=typo is not" in machine.run("PYTHON=typo provide_venv", status=1)


def test_the_python3_in_the_path_is_preferred_to_the_systems(machine: Machine, tmp_path: Path):
    machine.add_python("python3")
    chosen = machine.add_python(tmp_path / "mine/python3")
    machine.path.insert(0, chosen.parent)
    assert machine.run("choose_python") == f"{chosen}\n"


each_pyenv = pytest.mark.parametrize("kind", ["real", "stand-in"])


@each_pyenv
@pytest.mark.parametrize("variable", ["", "python3", "python3.15"])
def test_pyenv_may_lack_the_version_that_the_clone_names(machine: Machine, kind, variable):
    machine.add_python("python3", TOO_OLD)
    _, python = machine.add_pyenv(kind, "3.13", "3.15")
    machine.run("python3.15 --version", status=127)
    assert machine.run(f"PYTHON={variable} choose_python") == f"{python}\n"


@each_pyenv
def test_a_pyenv_with_only_the_newest_python_gives_a_working_environment(machine: Machine, kind):
    [python] = machine.add_pyenv(kind, "3.15")
    assert f"Creating .venv with {python}\n" in machine.run(WITH_PIP)
    machine.run("needs_repair", status=1)


@each_pyenv
def test_each_release_of_pyenv_is_found_in_the_clone_and_in_its_copy(machine: Machine, kind):
    named, newest = machine.add_pyenv(kind, "3.14", "3.15")
    assert machine.run("choose_python") == f"{named}\n"
    assert machine.run("scripts/cpython.sh 3.14") == f"{named}\n"
    assert machine.run("scripts/cpython.sh 3.15") == f"{newest}\n"
    in_copy = "scripts/on-python.sh 3.15 bash -c 'source scripts/environment.sh; choose_python'"
    assert machine.run(in_copy) == f"{newest}\n"
    assert "pyenv install 3.99" in machine.run("scripts/cpython.sh 3.99", status=1)


def test_a_pyenv_without_shims_in_the_path_is_found(machine: Machine):
    python = machine.add_python(machine.clone / ".pyenv/versions/3.15.1/bin/python")
    assert machine.run("choose_python") == f"{python}\n"


@pytest.mark.parametrize("fault", ["none", "two Pythons", "moved", "too old"])
def test_only_a_broken_environment_is_created_again(machine: Machine, fault: str):
    machine.add_python("python3")
    machine.run("provide_venv")
    if fault == "two Pythons":
        [packages] = machine.clone.glob(".venv/lib/*/site-packages")
        (packages / "other_library.pth").write_text("import sys; sys.modules['_ssl'] = None")
    elif fault == "too old":
        [packages] = machine.clone.glob(".venv/lib/*/site-packages")
        (packages / "old.pth").write_text("import sys; sys.version_info = (3, 11)")
    elif fault == "moved":
        machine.clone = machine.clone.rename(machine.clone.with_name("elsewhere"))
    machine.run("needs_repair", status=int(fault == "none"))
    assert ("Creating .venv" in machine.run(WITH_PIP)) == (fault != "none")
    machine.run("needs_repair", status=1)


def test_a_uv_that_does_not_start_is_passed_over(machine: Machine):
    machine.add("uv", "exit 127")  # like a shim for a version that pyenv lacks
    uv = machine.add(machine.clone / ".local/bin/uv", ":")
    assert machine.run("find_uv") == f"{uv}\n"


def test_uv_is_used_if_no_python_is_suitable(machine: Machine):
    machine.add_python("python3", NO_VENV)
    machine.add("uv", 'echo "uv $*"')
    assert "uv venv -q --seed --python >=3.14 .venv" in machine.run("provide_venv")


@pytest.mark.parametrize(
    ("pythons", "advice"),
    [
        ({}, "uv/install.sh"),
        ({"python3": TOO_OLD}, "uv/install.sh"),
        ({"python3": f"{TOO_OLD}; {NO_VENV}"}, "uv/install.sh"),
        ({"python3": NO_VENV}, "install -y python3-venv"),
        ({"python3": TOO_OLD, "python3.15": NO_VENV}, "install -y python3.15-venv"),
    ],
    ids=["none", "old", "old-without-venv", "without-venv", "second-without-venv"],
)
def test_the_last_resort_is_advice_that_changes_nothing(machine: Machine, pythons, advice: str):
    for name, defect in pythons.items():
        machine.add_python(name, defect)
    machine.add("apt-get", "touch installed")
    before = set(machine.clone.iterdir())
    assert advice in machine.run("begin_installation", status=1).splitlines()[-1]
    assert set(machine.clone.iterdir()) == before


def test_interrupted_steps_are_repeated_and_a_usable_environment_is_kept(machine: Machine):
    machine.add_python("python3")
    venv = machine.clone / ".venv"
    machine.run("python3 -m venv --without-pip .venv; rm .venv/bin/activate")
    assert "Creating .venv" in machine.run(WITH_PIP)

    (venv / "mine").touch()
    shutil.rmtree(next(venv.glob("lib/*/site-packages/pip-*.dist-info")))
    shutil.rmtree(next(venv.glob("lib/*/site-packages/pip/_vendor")))
    machine.run(WITH_PIP)
    assert machine.run('begin_installation; echo "$reinstall"') == "\n"
    assert machine.run('begin_installation; echo "$reinstall"; end_installation') == "yes\n"
    machine.run("was_interrupted", status=1)
    assert (venv / "mine").exists()
