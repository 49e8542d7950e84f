"""An abbreviation of a command keeps the meaning that it had in any release."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from trioetcd.cli.ctl.command import CATALOG as CTL
from trioetcd.cli.util.command import CATALOG as UTIL

INTERFACES = sorted(Path(__file__).parent.glob("interface-*.json"))
# The words that etcd's programs have.  Their abbreviations were promised before any release.
ETCD_WORDS = {
    "ctl": "alarm auth check compaction completion defrag del downgrade elect endpoint get lease "
    "lock make-mirror member move-leader options put role snapshot txn user version watch",
    "util": "completion defrag hashkv migrate snapshot version",
}


def abbreviations(words: set[str]) -> Iterator[tuple[str, str]]:
    """Each beginning that only one of the words has, and that word."""
    for word in words:
        for length in range(1, len(word) + 1):
            if sum(other.startswith(word[:length]) for other in words) == 1:
                yield word[:length], word


@pytest.mark.parametrize(("program", "catalog"), [("ctl", CTL), ("util", UTIL)])
def test_abbreviations_keep_their_meaning(program: str, catalog):
    """If this fails for a new command, set its `since` to the coming release."""
    releases = [[(word,) for word in ETCD_WORDS[program].split()]]
    for file in INTERFACES:
        names = map(str.split, json.loads(file.read_text()))
        releases.append([tuple(name[2:]) for name in names if name[:2] == ["trioetcd", program]])
    promised = {
        ((*group, short), (*group, word))
        for paths in releases
        for group in {(), *(path[:-1] for path in paths)}
        for short, word in abbreviations(
            {path[len(group)] for path in paths if path[:-1] == group or not group}
        )
    }
    assert len(promised) > 100
    for typed, meant in sorted(promised):
        command, within = catalog.find(typed)
        found = command or next(iter(within), None)
        assert (found and found.path[: len(meant)]) == meant, f"`{' '.join(typed)}` has changed"
