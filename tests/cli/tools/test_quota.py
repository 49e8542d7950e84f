"""`ctl quota`, and the same on the web page."""

import json

import pytest

from tests.cli.ctl.terminal import open_terminal
from tests.cli.tools.ui.pages import open_pages
from trioetcd.cli.ctl.arguments import parse_limits
from trioetcd.cli.errors import Misused


async def test_a_quota_is_set_enforced_listed_and_removed():
    async with open_terminal() as terminal:
        run = terminal.run
        await run("put", "app/a", "1")
        line = '"app/"  bytes: 6 of 104857600  keys: 1 of 1\n'
        assert (await run("quota", "set", "app/", "--bytes", "100MiB", "--keys", "1")).out == line
        refused = await run("put", "app/b", "1")
        assert refused.status == 1
        assert 'quota exceeded: prefix "app/" is limited to 1 keys' in refused.err
        assert (await run("quota", "list")).out == line
        assert "6 of 104857600" in (await run("quota", "list", "-w", "table")).out
        await run("quota", "set", "app/", "--keys", "0")
        assert json.loads((await run("quota", "list", "-w", "json")).out) == [
            {"prefix": "app/", "max_bytes": None, "max_keys": 0, "used_bytes": 6, "used_keys": 1}
        ]
        assert (await run("quota", "remove", "app/")).status == 0
        assert "has no quota" in (await run("quota", "remove", "app/")).err
        assert "limited to 480 bytes" in (await run("quota", "set", "p" * 481, "--keys=1")).err
        assert (await run("put", "app/b", "1")).status == 0


@pytest.mark.parametrize(
    ("text", "size"),
    [("0", 0), ("12B", 12), ("1.5 KiB", 1536), ("2mb", 2_000_000), ("1Gi", 1 << 30)],
)
def test_sizes_have_decimal_and_binary_units(text: str, size: int):
    assert parse_limits(text, "") == (size, None)


@pytest.mark.parametrize(
    "limits", [("", ""), ("-1", ""), ("much", ""), ("99999999TiB", ""), ("", "-1"), ("", "1.5")]
)
def test_invalid_limits_are_refused(limits: tuple[str, str]):
    with pytest.raises(Misused):
        parse_limits(*limits)


async def test_the_page_sets_lists_and_removes_quotas():
    async with open_pages(may_write=True) as browser:
        assert (await browser.change("set-quota", prefix="a", bytes="x", keys=""))["status"] == 400
        await browser.change("set-quota", prefix="a", bytes="1KiB", keys="")
        await browser.client.put("ab", "c")
        assert (await browser.read("quotas"))["quotas"] == [
            {"prefix": "a", "max_bytes": 1024, "max_keys": None, "used_bytes": 3, "used_keys": 1}
        ]
        await browser.change("remove-quota", prefix="a")
        assert (await browser.read("quotas"))["quotas"] == []
