"""A pytest plugin that gives the last release's tests the seams and internals that they expect.

Those tests pass each seam as a keyword argument, and find a member's parts on the public `Node`.
The manual showed neither.
"""

from collections.abc import Callable
from functools import wraps
from typing import Any

import trioetcd.client
from tests.seams import NodeWithParts, gathered
from trioetcd.client.seams import ClientSeams
from trioetcd.embedding import trio_node
from trioetcd.server.node.seams import NodeSeams


def _with_keywords(opened: Callable[..., Any], kind: type) -> Callable[..., Any]:
    @wraps(opened)
    def call(*arguments: Any, **named: Any) -> Any:
        return opened(*arguments, **gathered(kind, named))

    return call


def pytest_load_initial_conftests() -> None:
    trioetcd.client.open_client = _with_keywords(trioetcd.client.open_client, ClientSeams)
    trio_node.open_node = _with_keywords(trio_node.open_node, NodeSeams)
    trio_node.Node.__getattr__ = NodeWithParts.__getattr__
