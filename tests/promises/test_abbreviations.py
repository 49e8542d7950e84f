"""An abbreviation of a command keeps the meaning that it had in any release."""

import json
from collections.abc import Iterator

import pytest

from tests.promises.interface import RECORD
from trioetcd.cli.ctl.command import CATALOG as CTL
from trioetcd.cli.util.command import CATALOG as UTIL

# The words that etcd's programs have.  Their abbreviations were promised before any release.
ETCD_WORDS = {
    "ctl": "alarm auth check compaction completion defrag del downgrade elect endpoint get lease "
    "lock make-mirror member move-leader options put role snapshot txn user version watch",
    "util": "completion defrag hashkv migrate snapshot version",
}
# The words that each release after the first has added, from the latest to the earliest.
ADDED_WORDS = {
    "ctl": [
        *("apply clients", "du", "job-metrics queue schedule", "locks", "quota undo"),
        "migrate reclaim ui",
    ],
    "util": ["cluster", "du", "link-etcd3", "salvage", "backup link"],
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
    names = map(str.split, json.loads(RECORD.read_text("utf-8")))
    releases = [[tuple(name[2:]) for name in names if name[:2] == ["trioetcd", program] != name]]
    for added in ADDED_WORDS[program]:
        releases.append([path for path in releases[-1] if path[0] not in added.split()])
    releases.append([(word,) for word in ETCD_WORDS[program].split()])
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
