"""A write whose outcome is unknown takes effect once, whatever becomes of its copies."""

from itertools import product

import pytest
import trio

from trioetcd import Client, op, open_node
from trioetcd.client.errors import MaybeApplied, NotApplied
from trioetcd.client.recipes.settle import Settled, settle
from trioetcd.wire.errors import NoSpace, Status


class UnreliableClient:
    """Gives each transaction the next of these fates, and passes the later ones on."""

    def __init__(self, client: Client, *fates: str) -> None:
        self._endpoints = client._endpoints
        self._client = client
        self._fates = iter(fates)
        self.delayed = []

    async def txn(self, when=(), then=(), otherwise=()):
        match next(self._fates, "answered"):
            case "answered":
                return await self._client.txn(when, then, otherwise)
            case "unsent":
                raise NotApplied(Status.UNAVAILABLE, "connection refused")
            case "full":
                raise NoSpace
            case "unanswered":
                await self._client.txn(when, then, otherwise)
            case "delayed":
                self.delayed.append((when, then, otherwise))
        raise MaybeApplied(Status.UNAVAILABLE, "connection reset")


@pytest.fixture
async def direct(autojump_clock):
    async with open_node() as node, node.client() as client:
        yield client


async def create(client, name: str = "k", **limit: float) -> Settled:
    return await settle(
        client, [op.key(name).is_absent], [op.put(name, "ours")], [op.get(name)], **limit
    )


async def test_exactly_one_copy_is_applied(direct: Client):
    for fates in product(("unsent", "unanswered", "delayed"), repeat=2):
        unreliable, name = UnreliableClient(direct, *fates), "-".join(fates)
        done, was_in_doubt = await create(unreliable, name)
        for copy in unreliable.delayed:
            await direct.txn(*copy)
        assert (await direct.get(name)).version == 1
        assert was_in_doubt == (fates != ("unsent", "unsent"))
        assert done.text(name) == "ours" if "unanswered" in fates else done.succeeded


@pytest.mark.parametrize(("first", "error"), [("unsent", NotApplied), ("delayed", MaybeApplied)])
async def test_the_error_at_the_deadline_covers_all_copies(direct: Client, first, error):
    deadline = trio.current_time() + 3
    with pytest.raises(error):
        await create(UnreliableClient(direct, first, *["unsent"] * 100), deadline=deadline)
    assert deadline - 2 < trio.current_time() <= deadline


async def test_a_full_database_does_not_hide_an_applied_copy(direct: Client):
    with pytest.raises(NoSpace):
        await create(UnreliableClient(direct, "delayed", "full"))
    done, _ = await create(UnreliableClient(direct, "unanswered", "full"))
    assert done.text("k") == "ours"


@pytest.mark.parametrize("first", ["unsent", "delayed"])
async def test_a_refusal_says_whether_an_earlier_copy_may_still_arrive(direct: Client, first):
    with pytest.raises(NoSpace) as refusal:
        await create(UnreliableClient(direct, first, "full"))
    assert isinstance(refusal.value.__cause__, MaybeApplied) == (first == "delayed")


async def test_a_closed_client_ends_the_repetitions(direct: Client):
    direct._endpoints.close()
    with pytest.raises(NotApplied):
        await create(direct)
