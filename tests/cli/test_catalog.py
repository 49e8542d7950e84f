"""Commands are found by their words, also by words that are cut short."""

from __future__ import annotations

import pytest

from trioetcd.cli.ctl.command import CATALOG as CTL
from trioetcd.cli.util.command import CATALOG as UTIL


@pytest.mark.parametrize(
    ("catalog", "words", "name"),
    [
        (CTL, ["mem", "li"], "member list"),
        (CTL, ["d"], None),  # del, defrag and downgrade
        (CTL, ["mi"], "migrate"),
        (CTL, ["e"], None),  # elect and endpoint; `export` is no command of etcdctl
        (CTL, ["member", "nothing"], "member"),
        (UTIL, ["snap", "stat"], "snapshot status"),
        (UTIL, ["def"], "defrag"),
        (UTIL, ["snapshot"], None),
        (UTIL, ["nothing"], None),
        (UTIL, [], None),
    ],
)
def test_words_name_a_command(catalog, words: list[str], name: str | None):
    command, _ = catalog.find(words)
    assert (command and command.name) == name


def test_a_group_without_an_entry_lists_its_commands():
    command, within = UTIL.find(["snapshot"])
    assert command is None
    assert {one.name for one in within} == {"snapshot status", "snapshot restore"}
