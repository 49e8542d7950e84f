"""Commands hold a bounded number of bytes, whatever the sizes of values and files."""

import json
import tracemalloc
from base64 import b64decode

import pytest

from tests.cli.ctl.terminal import open_terminal, say
from trioetcd.actors.mvcc import chunk_cursor
from trioetcd.cli.tools import history
from trioetcd.cli.tools.export import export_command, export_format
from trioetcd.cli.tools.export.export_format import FileHeader, InvalidLine, Item, read, tail
from trioetcd.client import kv

PAGE_BYTES = 8000
LARGE = "v" * 2500


@pytest.fixture
def held(monkeypatch) -> list[int]:
    """The bytes of the values in each page that a command gets, with pages of PAGE_BYTES."""
    monkeypatch.setattr(kv, "SCAN_BYTES", PAGE_BYTES)
    monkeypatch.setattr(chunk_cursor, "CHUNK_BYTES", PAGE_BYTES)
    sizes, next_page = [], kv.Pages.__anext__

    async def measured(pages: kv.Pages):
        page = await next_page(pages)
        sizes.append(sum(len(one.value) for one in page))
        return page

    monkeypatch.setattr(kv.Pages, "__anext__", measured)
    return sizes


@pytest.mark.slow
@pytest.mark.parametrize("line", ["export a/", "diff a/ 1 now", "undo a/ --to 1 --dry-run"])
@pytest.mark.parametrize("small_keys", [0, 40])
async def test_a_page_is_bounded_by_bytes(line: str, small_keys: int, held: list[int]):
    async with open_terminal() as terminal, terminal.client() as client:
        for number in range(small_keys + 50):
            await client.put(f"a/{number:03}", LARGE if number >= small_keys else "")
        assert (await say(terminal, *line.split())).count("a/0") == small_keys + 50
    assert 0 < max(held) <= kv.FIRST_SCAN_KEYS * len(LARGE)


@pytest.mark.slow
async def test_without_a_stream_a_page_follows_the_size_of_the_values(held: list[int]):
    async with open_terminal() as terminal, terminal.client() as client:
        for number in range(50):
            await client.put(f"a/{number:03}", LARGE)
        client._endpoints.streams_ranges = False
        assert sum([len(page) async for page in client._scan(b"a/", b"a0")]) == 50
    assert max(held[1:]) <= PAGE_BYTES + len(LARGE)


async def test_changes_that_are_read_again_give_the_same_export(monkeypatch):
    async with open_terminal() as terminal, terminal.client() as client:
        for number in (3, 1, 2, 0, 1):
            last = await client.put(f"a/{number}", f"{number}" + LARGE * (number > 0))
        await client.delete("a/2")
        await client.put("a/1", "too late")
        words = "export", "a/", "--since=1", f"--rev={last.revision + 1}"
        kept = await say(terminal, *words)
        monkeypatch.setattr(export_command, "KEPT_BYTES", 0)
        assert await say(terminal, *words) == kept
    keys = [json.loads(line).get("key") for line in kept.splitlines()]
    assert keys == [None, "a/3", "a/0", "a/1", "a/2", None]


async def test_history_keeps_only_what_it_shows_of_each_value(monkeypatch):
    shown, what = [], history._what
    monkeypatch.setattr(history, "_what", lambda one: shown.append(one.kv.value) or what(one))
    async with open_terminal() as terminal, terminal.client() as client:
        await client.put("a", "😀" * 2500)
        assert (await say(terminal, "history", "a")).endswith("😀… (10000 bytes)\n")
        assert 0 < len(shown[0]) < 1000
        [version] = json.loads(await say(terminal, "history", "a", "-w=json"))
        assert len(b64decode(version["value"])) == 10_000


HEAD = FileHeader(b"", 1).line().encode()


@pytest.mark.parametrize("before", [[], [HEAD]], ids=["first line", "later line"])
@pytest.mark.parametrize(
    "line",
    [
        b"[" + b"{}," * 100_000 + b"0]",
        b'{"format":"trioetcd-export","items":[' + b"[]," * 100_000 + b"0]}",
        b'{"key":"a","mod_revision":"' + b"\\u0001" * 50_000 + b'"}',
    ],
    ids=["array", "object", "long field"],
)
def test_a_wrong_file_is_refused_briefly_in_little_memory(before, line: bytes):
    tracemalloc.start()
    try:
        with pytest.raises(InvalidLine, match=r"^line [12]: .{,100}\Z"):
            list(read(iter([*before, line])))
        assert tracemalloc.get_traced_memory()[1] < 2 * len(line)
    finally:
        tracemalloc.stop()


def test_a_long_line_may_have_any_value():
    value = b'[{"a\\": ",\n' * (export_format.MAX_TOKENS // 2)
    head, item = FileHeader(value, 1), Item(b"k", value, 1)
    lines = (text.encode() for text in (head.line(), item.line(), tail(1)))
    assert list(read(lines)) == [head, item]
