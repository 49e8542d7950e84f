"""What the command does without machines, so that CI notices a page that the stages have lost."""

import ast
import os
import subprocess
import sys

import pytest

from tests.docs.machines import blocks
from tests.machines import cgroups, host, manual
from tests.machines.cache import Cache
from tests.machines.lab import lab_folder
from tests.machines.processes import ROOT
from tests.machines.stages import kubernetes


def references(function: str) -> set[tuple[str, str]]:
    """The page and the text of each call of a function of `manual` that spells both out."""
    found = set()
    for path in ROOT.glob("tests/machines/**/*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.Call) and ast.unparse(node.func) == f"manual.{function}":
                page, text = node.args[:2]
                if isinstance(text, ast.Constant) and not isinstance(page, ast.JoinedStr):
                    found.add((getattr(page, "value", kubernetes.PAGE), text.value))
    assert found
    return found


@pytest.mark.slow
def test_the_manual_has_the_commands_that_the_stages_take_from_it():
    for page, text in references("commands"):
        assert manual.commands(page, text)
    for page, section in references("follow"):
        assert any(block.is_in(section) for block in blocks(manual.PAGES / page)), section


@pytest.mark.slow
def test_a_host_without_the_programs_is_told_so_before_anything_is_created(tmp_path):
    command = [sys.executable, "-m", "tests.machines", f"--cache={tmp_path}/cache"]
    done = subprocess.run(command, cwd=ROOT, env={"PATH": ""}, capture_output=True, text=True)
    assert done.returncode == 2
    assert "the program debootstrap is missing" in done.stderr
    assert not any(tmp_path.iterdir())


def test_an_ordinary_user_is_told_that_root_is_needed(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    assert "need root" in host.obstacles(tmp_path)[-1]


def test_a_cgroup_of_version_2_needs_an_ancestor_that_passes_controllers_on(tmp_path, monkeypatch):
    monkeypatch.setattr(cgroups, "MOUNTS", tmp_path)
    (tmp_path / "cgroup.controllers").touch()
    (tmp_path / "cgroup.subtree_control").write_text("memory pids\n")
    with pytest.raises(cgroups.NoCgroups, match="cgroupns=host"):
        cgroups.parents()
    (tmp_path / "cgroup.subtree_control").write_text("cpuset cpu io memory pids\n")
    assert cgroups.parents() == [tmp_path]


def test_an_item_is_built_once_and_an_interrupted_one_is_built_again(tmp_path, monkeypatch):
    calls = []

    def bootstrap(to):
        to.mkdir()
        calls.append(to)
        if len(calls) == 1:
            raise KeyboardInterrupt

    monkeypatch.setattr("tests.machines.cache._bootstrap", bootstrap)
    with pytest.raises(KeyboardInterrupt):
        Cache(tmp_path).debian()
    assert Cache(tmp_path).debian() == Cache(tmp_path).debian()
    assert len(calls) == 2


def test_a_run_removes_what_a_killed_run_has_left_and_spares_a_running_one(tmp_path):
    killed, group = tmp_path / "trioetcd-lab-killed", tmp_path / "cgroup"
    (group / "init.scope").mkdir(parents=True)
    killed.mkdir()
    (killed / "lock").touch()
    (killed / "infra1.cgroups").write_text(str(group))
    with lab_folder(Cache(tmp_path)) as first, lab_folder(Cache(tmp_path)) as second:
        assert set(tmp_path.iterdir()) == {first, second}
    assert not any(tmp_path.iterdir())
