"""The hint for a missing extra works however trioetcd was installed."""

import shlex
import sys
import tomllib

import pytest

from tests.architecture.source import ROOT
from trioetcd.wire.support import extras


def test_the_requirements_are_those_of_the_package():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    declared = project["optional-dependencies"]
    del declared["dev"], declared["docs"]  # the package itself never needs these
    assert declared == extras.REQUIREMENTS


@pytest.mark.parametrize(
    ("has_pip", "has_uv", "start"),
    [
        (True, True, "PYTHON -m pip install"),
        (False, True, "uv pip install --python PYTHON"),
        (False, False, "PYTHON -m ensurepip && PYTHON -m pip install"),
    ],
)
def test_the_command_installs_into_the_running_environment(has_pip, has_uv, start, monkeypatch):
    monkeypatch.setattr(sys, "executable", "/my env/bin/python")
    monkeypatch.setattr(extras, "find_spec", lambda name: has_pip or None)
    monkeypatch.setattr(extras, "which", lambda name: has_uv or None)
    words = [word.replace("PYTHON", sys.executable) for word in start.split()]
    assert shlex.split(extras.install_command("s3")) == [*words, "boto3>=1.35.99,<2"]
