"""Each release in the changelog has what someone who upgrades looks for."""

import re

from tests.architecture.source import ROOT
from tests.promises.history import RELEASES

TEXT = (ROOT / "CHANGELOG.md").read_text("utf-8")
NOTES = dict(section.split("\n\n", 1) for section in TEXT.split("\n## ")[1:])


def test_each_release_has_a_date_and_both_checklists_before_its_changes():
    assert "0.1.0" in NOTES
    for version, notes in NOTES.items():
        assert version == "Unreleased" or re.match(r"Released on \d{4}-\d\d-\d\d", notes), version
        headings = re.findall(r"(?m)^### (?!If you run )(.*)", notes)
        changes = [name for name in ("Added", "Changed", "Fixed") if name in headings]
        assert headings == ["Upgrading", "Going back", *changes], version


def test_each_released_commit_is_named():
    assert [commit for commit in RELEASES if f"as commit `{commit}" not in TEXT] == []
