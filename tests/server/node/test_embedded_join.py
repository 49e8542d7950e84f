"""Embedded nodes that join each other."""

from __future__ import annotations

import pytest

from tests.free_port import free_port
from trioetcd import NodeSettings, open_node


def settings(name: str, **more) -> NodeSettings:
    return NodeSettings(name=name, peer_urls=(f"http://127.0.0.1:{free_port()}",), **more)


async def test_a_node_that_has_joined_votes_and_has_the_data():
    async with open_node(settings("a", joinable=True), listen=["http://127.0.0.1:0"]) as first:
        async with first.client() as client:
            await client.put("greeting", "hello")
        second = settings("b", join=first.client_urls)
        async with open_node(second) as node, node.client() as client:
            assert await client.text("greeting") == "hello"
            assert [one.is_learner for one in await client.cluster.members()] == [False, False]
            with pytest.raises(ValueError, match="learner=True"):
                await client.cluster.add("http://c:2380", auto_promote=True)


def test_a_single_url_to_join_is_not_taken_for_its_characters():
    with pytest.raises(TypeError, match="are a tuple"):
        NodeSettings(join="http://a:2379")
