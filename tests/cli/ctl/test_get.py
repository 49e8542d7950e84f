"""get, where no other test types it."""

import pytest

from tests.cli.ctl.terminal import open_terminal


@pytest.mark.slow
@pytest.mark.parametrize("shape", ["simple", "json", "fields", "protobuf"])
async def test_a_stream_of_answers_is_shown_as_one(shape: str):
    async with open_terminal() as terminal:
        await terminal.run("put", "a", "1")
        for number in range(30):
            await terminal.run("put", f"k{number:02}", stdin=b"v" * 100_000)
        asked = ("-w", shape, "get", "", "--prefix")
        whole = await terminal.run(*asked)
        assert await terminal.run(*asked, "--stream") == whole
        assert len(whole.out) > 3_000_000


@pytest.mark.slow
async def test_a_stream_is_sorted_by_a_target_but_refuses_an_order_as_in_etcd_3_7():
    async with open_terminal() as terminal:
        for key in "ba":
            await terminal.run("put", key, "1")
        asked = ("get", "", "--prefix", "--keys-only", "--stream", "--sort-by=CREATE")
        assert (await terminal.run(*asked)).out.split() == ["b", "a"]
        assert "custom sort orders" in (await terminal.run(*asked, "--order=ASCEND")).err
