"""Commands are found by their words, also by words that are cut short."""

import re
from importlib import import_module

import pytest

from tests.architecture.source import ROOT
from tests.cli.ctl.terminal import Terminal, say
from trioetcd.cli.command import Catalog, Entry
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


def test_a_new_command_takes_no_abbreviation_from_an_older_one():
    new = [Entry(word, "commands.keys", since=(0, 99)) for word in ("purge", "doc-tree")]
    catalog = Catalog(CTL.package, {**CTL.tasks, "New": new})
    assert [catalog.find([word])[0].name for word in ("p", "pu", "doc")] == ["put", "put", "doctor"]


@pytest.mark.parametrize("catalog", [CTL, UTIL], ids=["ctl", "util"])
def test_each_word_is_declared_once_and_its_module_has_commands_for_it(catalog):
    words = [entry.word for entries in catalog.tasks.values() for entry in entries]
    assert words == list(catalog.entries)
    assert [word for word in words if not catalog.commands_of(word)] == []


def test_every_command_of_a_module_has_an_entry_in_its_catalog():
    declared = [*CTL.all_commands(), *UTIL.all_commands()]
    for path in (ROOT / "trioetcd/cli").glob("*/**/*.py"):
        for name in re.findall(r"^(\w*COMMANDS)(?:: .+?)? = [\[(]", path.read_text(), re.MULTILINE):
            module = import_module(".".join(path.relative_to(ROOT).with_suffix("").parts))
            for command in getattr(module, name):
                assert command in declared or not command.run, f"{command.name} needs an Entry"


async def test_the_help_lists_every_command_once_under_its_task():
    text = await say(Terminal(None), "--help")
    listing = text.partition("[flags]\n")[2].partition("Global Flags:")[0]
    tasks = {
        title: re.findall(r"^  (.+?)  ", rows, re.MULTILINE)
        for title, rows in re.findall(r"^(.+):\n((?:  .+\n)+)", listing, re.MULTILINE)
    }
    assert tasks["Read and write keys"][:3] == ["get", "put", "del"]
    assert [name for names in tasks.values() for name in names] == [
        command.name for command in CTL.all_commands()
    ]
