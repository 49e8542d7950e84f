"""The reference of flags and commands is what the code says."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from scripts.generate.flags import FOLDER, GATES, SERVE, pages
from trioetcd.server.config import feature_gates
from trioetcd.server.config.file import read_file
from trioetcd.server.config.flags import BY_NAME
from trioetcd.server.config.server import load
from trioetcd.server.config.sources import ConfigError


@pytest.mark.parametrize("path", pages(), ids=lambda path: path.name)
def test_the_page_is_what_the_script_makes(path: Path):
    made = pages()[path]
    assert path.read_text(encoding="utf-8") == made, "run scripts/generate/flags.py"


def test_the_file_has_every_key_with_its_default():
    commented = (FOLDER / "etcd.yaml").read_text(encoding="utf-8")
    keys = re.sub(r"^( *)#([a-z0-9-]+:)", r"\1\2", commented, flags=re.MULTILINE)
    given = read_file(keys, "etcd.yaml")
    assert [remark.fields for remark in given.remarks if remark.is_warning] == []
    assert len(given.values) > 90
    for name, value in given.values.items():
        assert value == BY_NAME[name].default, name


def test_every_gate_that_does_something_is_explained():
    assert set(GATES) <= set(feature_gates.DEFAULTS)


def test_what_wins_is_as_the_page_says():
    with pytest.raises(ConfigError) as refused:
        load(["--name=a"], {"ETCD_NAME": "b"}, lambda path: "")
    assert str(refused.value).partition(" (")[0] in SERVE.replace("\n   ", " ")
    from_file = load(
        ["--config-file=f", "--name=a"], {"ETCD_NAME": "b"}, lambda path: "name: written"
    )
    assert from_file.node.name == "written"
    assert load(["--name=a", "--name=b"], {}, lambda path: "").node.name == "b"
