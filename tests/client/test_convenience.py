"""What a program writes most often is short, and reads the same wherever it is asked."""

from enum import IntEnum

import pytest

from tests.client.conftest import CHANNELS
from tests.seams import open_node
from trioetcd.client import GrantedLease, op


@pytest.fixture(params=CHANNELS)
async def client(request):
    async with open_node() as node, request.param(node) as opened:
        yield opened


async def test_text_returns_the_value_or_the_default(client, autojump_clock):
    first = await client.put("a", "ä")
    await client.put("a", "b")
    assert await client.text("a") == "b"
    assert await client.text("a", revision=first.revision) == "ä"
    assert (await client.text("none"), await client.text("none", "5")) == ("", "5")


class Size(IntEnum):
    SMALL = 1


@pytest.mark.quick(2)
@pytest.mark.parametrize(
    ("value", "text"), [(5, "5"), (-(10**20), f"-1{'0' * 20}"), (0.5, "0.5"), (Size.SMALL, "1")]
)
async def test_numbers_are_written_as_text(client, value, text, autojump_clock):
    await client.put("put", value)
    await client.txn(then=[op.put("txn", value)])

    async def write(stm):
        stm.put("stm", value)
        return await stm.text("stm")

    assert await client.stm(write) == text
    assert [await client.text(key) for key in ("put", "txn", "stm")] == [text] * 3
    assert (await client.txn(when=[op.key("put").value == value])).succeeded
    async with client.leadership("chief", value) as term:
        assert (await client.leader("chief")).text == text
        await term.proclaim(value)
    await client.queue("jobs").put(value)
    assert await client.queue("jobs").get() == text.encode()


async def test_true_is_no_number(client, autojump_clock):
    with pytest.raises(TypeError, match="not bool"):
        await client.put("a", True)


@pytest.mark.slow
async def test_a_lease_is_given_as_it_is_everywhere(client, autojump_clock):
    granted = await client.grant_lease(600)
    lease_id, ttl = granted
    assert (lease_id, ttl) == (granted.id, 600)
    await client.put("granted", "", lease=granted)
    async with client.lease(60) as lease:
        await client.put("put", "", lease=lease)
        await client.put("id", "", lease=lease.id)
        await client.txn(then=[op.put("txn", "", lease=lease)])

        async def write(stm):
            stm.put("stm", "", lease=lease)

        await client.stm(write)
        await client.barrier("gate").hold(lease=lease)
        hanging = (await client.time_to_live(lease, keys=True)).keys
        assert sorted(hanging) == [b"gate", b"id", b"put", b"stm", b"txn"]
        assert await client.keep_alive_once(lease) == 60
    assert [kv.key for kv in await client.get_prefix("")] == [b"granted"]
    await client.revoke_lease(granted)
    assert await client.count_prefix("") == 0


async def test_a_lease_given_twice_or_wrongly_is_refused(client, autojump_clock):
    with pytest.raises(ValueError, match="either `lease` or `lease_id`"):
        await client.put("a", "", lease=GrantedLease(1, 5), lease_id=1)
    with pytest.raises(TypeError, match="a lease is what"):
        await client.put("a", "", lease="ten seconds")


async def test_a_listing_is_a_sequence(client, autojump_clock):
    for name in "abc":
        await client.put(name, name.upper())
    listing = await client.get_prefix("")
    assert (listing[0].text, listing[-1].text) == ("A", "C")
    assert [kv.text for kv in listing[1:]] == ["B", "C"]
    with pytest.raises(IndexError):
        listing[3]


@pytest.mark.quick(2)
@pytest.mark.parametrize("page_keys", [1, 2, 5, 9])
async def test_pages_say_how_many_keys_there_are(client, page_keys, autojump_clock):
    for number in range(5):
        await client.put(f"p/{number}", number)
    pages = client.pages("p/", page_keys=page_keys)
    assert pages.total == 0
    totals = [(len(page), page.count, pages.total) async for page in pages]
    assert {total for _, _, total in totals} == {5}
    assert [count for _, count, _ in totals] == list(range(5, 0, -page_keys))


async def test_a_transactions_answers_have_types_and_names(client, autojump_clock):
    await client.put("stock", 3)
    await client.put("sold/a", 1)
    done = await client.txn(
        then=[
            op.get("stock"),
            op.get_prefix("sold/"),
            op.get("none"),
            op.put("new", 1),
            op.delete("sold/a"),
            op.txn(then=[op.get("new")]),
        ]
    )
    assert (done.text("stock"), done.text("sold/a"), done.text("none", "?")) == ("3", "1", "?")
    assert done.text("new") == "1"
    assert done.get("none") is None
    assert [len(listing) for listing in done.listings] == [1, 1, 0]
    assert done.puts[0].revision == done.revision
    assert [deleted.count for deleted in done.deletes] == [1]
    assert [inner.succeeded for inner in done.txns] == [True]


async def test_a_cache_is_read_like_a_mapping(client, autojump_clock):
    await client.put("c/b", "2")
    await client.put("c/a", "1")
    async with client.cache("c/") as cache:
        assert {key: kv.text for key, kv in cache.items()} == {b"c/a": "1", b"c/b": "2"}
        assert (cache.keys(), [kv.text for kv in cache.values()]) == ([b"c/a", b"c/b"], ["1", "2"])
        assert dict(cache) == dict(cache.items())
        assert (cache.get("c/x"), cache.get("c/x", 7), cache.get("c/a", 7).text) == (None, 7, "1")
        changes = cache.changes()
        await client.put("c/a", "3")
        assert (await anext(changes)).text == "3"
        await client.delete("c/a")
        assert (await anext(changes)).text == ""


async def test_an_event_has_its_text(client, autojump_clock):
    async with client.watch("a") as batches:
        await client.put("a", "ä")
        assert [event.text for event in await anext(batches)] == ["ä"]


async def test_a_wrong_order_lists_the_choices(client, autojump_clock):
    with pytest.raises(ValueError, match="key, version, create, mod, value, not 'created'"):
        await client.get_prefix("", order_by="created")
