"""Imports: in their order, never silently over what is newer or somebody's own."""

from __future__ import annotations

import pytest

from tests.cli.ctl.terminal import Terminal, open_terminal
from trioetcd.cli.ctl.commands.export_format import FileHeader, Item, tail
from trioetcd.cli.ctl.commands.export_import import MARK


@pytest.fixture
async def terminal():
    async with open_terminal() as opened:
        yield opened


@pytest.fixture
def export(tmp_path):
    """A file of `a=1 b=2`; without a value a key is deleted."""

    def write(shown: str, revision: int, since: int = 0) -> str:
        items = []
        for word in shown.split():
            key, _, value = word.partition("=")
            items.append(Item(key.encode(), value.encode() or None, revision))
        lines = [FileHeader(b"", revision, since).line(), *(one.line() for one in items)]
        path = tmp_path / f"{since}-{revision}"
        path.write_text("".join([*lines, tail(len(items))]))
        return str(path)

    return write


async def imported(terminal: Terminal, *words: str) -> str:
    done = await terminal.run("import", *words)
    return done.out + done.err.removeprefix("Error: ")


async def keys(terminal: Terminal) -> str:
    lines = (await terminal.run("get", "a", "--from-key")).out.split()
    return " ".join(f"{key}={value}" for key, value in zip(lines[::2], lines[1::2], strict=True))


async def test_an_older_file_takes_nothing_back_unless_it_is_told_to(terminal, export):
    old, new = export("a=1 b=1", 10), export("a=2 c=2", 20, since=10)
    await imported(terminal, old)
    await imported(terminal, new)
    assert "shows revision 10, and here is revision 20, which is later" in await imported(
        terminal, old
    )
    assert await keys(terminal) == "a=2 b=1 c=2"
    back = await imported(terminal, old, "--force")
    assert back == (
        "2 keys imported, of revision 10: 1 changed\n"
        "keys here that are not in it: 1 (--prune deletes them)\n"
    )
    assert await keys(terminal) == "a=1 b=1 c=2"
    assert "1 changed" in await imported(terminal, new)  # and forward again
    back = await imported(terminal, old, "--force", "--prune")
    assert back == "2 keys imported, of revision 10: 1 changed, 1 deleted\n"
    assert await keys(terminal) == "a=1 b=1"


async def test_changes_may_overlap_but_none_may_be_missing(terminal, export):
    await imported(terminal, export("a=1", 10))
    assert "import the files in their order" in await imported(terminal, export("a=3", 30, 20))
    assert "1 changed" in await imported(terminal, export("a=2", 20, 10))
    assert "1 changed" in await imported(terminal, export("a=3", 30, 15))
    assert "which is later" in await imported(terminal, export("a=2", 20, 10))
    assert await keys(terminal) == "a=3"


async def test_keys_that_were_not_imported_are_somebodys(terminal, export):
    file = export("a=1 b=1 c=1", 10)
    for key, value in (("a", "1"), ("b", "mine"), ("d", "mine")):
        await terminal.run("put", key, value)
    assert await imported(terminal, file) == (
        "here with other values, and not by an import: 1 of 3 keys (--force overwrites them)\n"
    )
    assert await imported(terminal, file, "--dry-run") == (
        f"{file} is whole: 3 keys, of revision 10: 1 new, 1 changed\n"
        "keys here that are not in it: 1 (--prune deletes them)\n"
    )
    assert await keys(terminal) == "a=1 b=mine d=mine"
    assert "1 new, 1 changed" in await imported(terminal, file, "--force")
    assert await keys(terminal) == "a=1 b=1 c=1 d=mine"


async def test_what_was_broken_off_is_begun_again_and_not_followed(terminal, export):
    first = export("a=1 b=1", 10)
    await imported(terminal, first)
    await terminal.run("put", MARK.decode(), "0")  # as it is in the middle
    assert "here is revision 0: import" in await imported(terminal, export("a=2", 20, 10))
    later = export("a=3 b=3", 30)
    assert "2 changed" in await imported(terminal, later)
    assert "which is later" in await imported(terminal, first)


async def test_who_may_write_a_prefix_alone_can_import_it(terminal, tmp_path):
    path = tmp_path / "file"
    path.write_text(FileHeader(b"a/", 10).line() + Item(b"a/1", b"v", 10).line() + tail(1))
    for line in (
        *("user add root:x", "user add joe:x", "role add r", "user grant-role joe r"),
        *("role grant-permission r readwrite a/ --prefix", "auth enable"),
    ):
        assert (await terminal.run(*line.split())).status == 0, line
    assert await imported(terminal, "--user=joe:x", str(path)) == (
        "1 key imported, of revision 10: 1 new\n"
    )
    path.write_text(FileHeader(b"b/", 10).line() + Item(b"b/1", b"v", 10).line() + tail(1))
    refused = await imported(terminal, "--user=joe:x", str(path))
    assert refused == "etcdserver: permission denied\n"
