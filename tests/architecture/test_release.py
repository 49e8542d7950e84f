"""The release script makes packages that work, and the workflows are valid."""

from __future__ import annotations

import subprocess
import sys

import pytest

from scripts.release import check_version, for_index
from tests.architecture.source import ROOT
from tests.prerequisites import require_program

REPOSITORY = "https://example.com/project"


@pytest.mark.realtime
@pytest.mark.timeout(900)
def test_a_cluster_runs_from_each_package(tmp_path):
    script = [sys.executable, ROOT / "scripts/release.py"]
    subprocess.run([*script, "--repository", REPOSITORY, "--output", tmp_path], check=True)
    assert sorted(path.suffix for path in tmp_path.iterdir()) == [".gz", ".whl"]


@pytest.mark.slow
def test_actionlint_accepts_the_workflows():
    workflows = list(ROOT.glob(".github/workflows/*.yml"))
    assert workflows
    subprocess.run([require_program("actionlint"), *workflows], cwd=ROOT, check=True)


def test_the_readme_for_an_index_has_no_relative_links(tmp_path):
    (tmp_path / "README.md").write_text("[a](f#b) ![c](f) [d](https://example.com)")
    with pytest.raises(SystemExit, match="links to f, which does not exist"):
        for_index(tmp_path, REPOSITORY, "v1")
    (tmp_path / "f").touch()
    assert for_index(tmp_path, "", "v1") == "a  [d](https://example.com)"
    assert for_index(tmp_path, REPOSITORY, "v1") == (
        f"[a]({REPOSITORY}/blob/v1/f#b) ![c]({REPOSITORY}/raw/v1/f) [d](https://example.com)"
    )


@pytest.mark.parametrize(("tag", "problem"), [("v1", "the version is 2"), ("v2", "Unreleased")])
def test_a_tag_must_fit_the_version_and_the_changelog(tmp_path, tag, problem):
    (tmp_path / "pyproject.toml").write_text('project.version = "2"')
    (tmp_path / "CHANGELOG.md").write_text("## Unreleased\n## 2\n")
    with pytest.raises(SystemExit, match=problem):
        check_version(tmp_path, tag)


def test_the_manifests_name_the_image_of_this_version():
    manifests = list(ROOT.glob("deploy/kubernetes/*.yaml"))
    assert manifests
    for path in manifests:
        assert f"image: trioetcd:{check_version(ROOT, None)}\n" in path.read_text()
