"""The `open_` functions for tests that replace a seam or look inside a member.

The fields of `NodeSeams` and `ClientSeams` are keyword arguments here, and `open_node` yields the
`RunningNode` behind the public `Node`.  Tests that need neither use the functions of `trioetcd`.
"""

from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import fields
from typing import Any

import trioetcd
from trioetcd.client.seams import ClientSeams
from trioetcd.server.node.running_node import RunningNode
from trioetcd.server.node.seams import NodeSeams
from trioetcd.testing.nodes import Cluster, member_settings, open_members


@asynccontextmanager
async def open_node(*arguments: Any, **named: Any) -> AsyncIterator[RunningNode]:
    async with trioetcd.open_node(*arguments, **gathered(NodeSeams, named)) as node:
        yield node._running


def open_client(*urls: str, **named: Any) -> AbstractAsyncContextManager[trioetcd.Client]:
    return trioetcd.open_client(*urls, **gathered(ClientSeams, named))


def open_cluster(
    size: int, *, settings: trioetcd.NodeSettings | None = None
) -> AbstractAsyncContextManager[Cluster]:
    """A cluster whose nodes also have the attributes of their `RunningNode`."""
    return open_members(_ClusterWithParts, member_settings(size, settings), [()] * size)


class NodeWithParts(trioetcd.Node):
    def __getattr__(self, name: str) -> Any:
        return getattr(self._running, name)


class _ClusterWithParts(Cluster):
    @asynccontextmanager
    async def _open(self, member: Any) -> AsyncIterator[trioetcd.Node]:
        async with super()._open(member) as node:
            yield NodeWithParts(node._running)


def gathered(kind: type, named: dict[str, Any]) -> dict[str, Any]:
    """The keyword arguments, with those that are fields of `kind` moved into `_seams`."""
    seams = {field.name: named[field.name] for field in fields(kind) if field.name in named}
    others = {name: value for name, value in named.items() if name not in seams}
    return {**others, "_seams": kind(**seams)} if seams else others
