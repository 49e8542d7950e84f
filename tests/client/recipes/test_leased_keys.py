"""Keys under a lease, on every server."""

from math import inf

import pytest
import trio

from trioetcd.client import LeaseLost
from trioetcd.client.recipes.leased_keys import create_key, until_deleted


async def test_a_deletion_at_the_compacted_revision_is_noticed(client):
    created = (await client.put("k", "")).revision
    await client.compact((await client.delete("k")).revision, physical=True)
    with trio.fail_after(10):
        await until_deleted(client._endpoints, b"k", created, created)


async def test_a_key_belongs_to_the_lease_that_created_it(client):
    async with client.lease(60) as lease, client.lease(60) as other:
        created = await create_key(client, b"k", "", lease, inf)
        assert created == (await client.get("k")).create_revision
        assert await create_key(client, b"k", "", lease, inf) == created
        assert await create_key(client, b"k", "", other, inf) is None
    with pytest.raises(LeaseLost, match="revoked"):
        await create_key(client, b"k", "", lease, inf)
