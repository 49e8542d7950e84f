"""How scripts/environment.sh gets a .venv on machines that lack something, with real Pythons."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.architecture.source import ROOT
from tests.prerequisites import require_program

pytestmark = pytest.mark.slow

WITH_PIP = "provide_venv; source .venv/bin/activate; python -m pip --version"


class Machine:
    """A clone, and a PATH that has only the Pythons that a test adds."""

    def __init__(self, home: Path) -> None:
        self.bin, self.clone = home / "usr/bin", home / "a clone"
        self.bin.mkdir(parents=True)
        self.clone.mkdir()
        script = (ROOT / "scripts/environment.sh").read_text()
        self._script = script.replace("/usr/bin", str(self.bin))
        for name in ("rm", "touch", "uname"):
            (self.bin / name).symlink_to(require_program(name))

    def add(self, name: str, command: str) -> None:
        (self.bin / name).write_text(f"#!/bin/sh\n{command}\n")
        (self.bin / name).chmod(0o755)

    def add_python(self, name: str, defect: str = "pass") -> None:
        site = self.bin / f"{name}.site"
        site.mkdir()
        (site / "sitecustomize.py").write_text(f"import sys; {defect}")
        self.add(name, f'PYTHONPATH="{site}" exec "{sys.executable}" "$@"')

    def run(self, commands: str, status: int = 0) -> str:
        done = subprocess.run(
            [require_program("bash"), "-euc", self._script + commands],
            cwd=self.clone,
            env={"PATH": str(self.bin), "HOME": str(self.clone)},
            capture_output=True,
            text=True,
        )
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout + done.stderr


TOO_OLD = "sys.version_info = (3, 10)"
NO_VENV = "sys.modules['ensurepip'] = None"
NO_SSL = "sys.modules['_ssl'] = None"


@pytest.fixture
def machine(tmp_path: Path) -> Machine:
    return Machine(tmp_path)


@pytest.mark.parametrize("defect", [TOO_OLD, NO_VENV, NO_SSL])
def test_another_python_replaces_an_unsuitable_python3(machine: Machine, defect: str):
    machine.add_python("python3", defect)
    machine.add_python("python3.12")
    assert machine.run("find_python") == "python3.12\n"


def test_a_suitable_python3_is_preferred_unless_another_is_chosen(machine: Machine):
    machine.add_python("python3")
    machine.add_python("python3.15")
    assert machine.run("find_python") == "python3\n"
    assert machine.run("PYTHON=python3.15 find_python") == "python3.15\n"
    assert "PYTHON=typo is not" in machine.run("PYTHON=typo provide_venv", status=1)


def test_the_python3_in_the_path_is_preferred_to_the_systems(machine: Machine, tmp_path: Path):
    machine.add_python("python3")
    shutil.copytree(machine.bin, chosen := tmp_path / "pyenv", symlinks=True)
    assert machine.run(f'PATH={chosen}:$PATH; command -v "$(find_python)"') == f"{chosen}/python3\n"


@pytest.mark.parametrize("fault", ["none", "two Pythons", "moved"])
def test_only_a_broken_environment_is_created_again(machine: Machine, fault: str):
    machine.add_python("python3")
    machine.run("provide_venv")
    if fault == "two Pythons":
        [packages] = machine.clone.glob(".venv/lib/*/site-packages")
        (packages / "other_library.pth").write_text("import sys; sys.modules['_ssl'] = None")
    elif fault == "moved":
        machine.clone = machine.clone.rename(machine.clone.with_name("elsewhere"))
    machine.run("needs_repair", status=int(fault == "none"))
    assert ("Creating .venv" in machine.run(WITH_PIP)) == (fault != "none")
    machine.run("needs_repair", status=1)


def test_uv_is_used_if_no_python_is_suitable(machine: Machine):
    machine.add_python("python3", NO_VENV)
    machine.add("uv", 'echo "uv $*"')
    assert "uv venv -q --seed --python >=3.11 .venv" in machine.run("provide_venv")


@pytest.mark.parametrize(
    ("defect", "advice"), [(TOO_OLD, "uv/install.sh"), (NO_VENV, "install -y python3-venv")]
)
def test_the_last_resort_is_advice_that_changes_nothing(machine: Machine, defect: str, advice: str):
    machine.add_python("python3", defect)
    machine.add("apt-get", "touch installed")
    assert advice in machine.run("begin_installation", status=1).splitlines()[-1]
    assert not list(machine.clone.iterdir())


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
