"""Texts for users name the manual by its command.  test_wheel.py runs the commands."""

import re

import pytest
import yaml

from tests.architecture.manual_references import texts_for_users
from tests.architecture.source import ROOT


@pytest.mark.slow
def test_no_text_for_users_names_a_file_of_the_manual():
    path_of_page = re.compile(r"(?<![\w/])docs/[\w/-]+\.md")
    assert [
        (path, one) for path, text in texts_for_users() for one in path_of_page.findall(text)
    ] == []


@pytest.mark.parametrize("file", ["alerts.yaml", "job-alerts.yaml"])
def test_each_alert_names_its_part_of_the_manual(file: str):
    groups = yaml.safe_load((ROOT / "deploy/monitoring" / file).read_text("utf-8"))["groups"]
    for rule in (rule for group in groups for rule in group["rules"]):
        assert rule["annotations"]["manual"].startswith("trioetcd manual "), rule["alert"]
