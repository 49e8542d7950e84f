"""`trioetcd.open_node`: a member that shares its Trio run, and so its clock, with the program."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import wraps
from typing import Any

from trioetcd.process.trio_internals import keep_clock_running
from trioetcd.server.node.running_node import Node
from trioetcd.server.startup import start
from trioetcd.wire.support.tasks import is_in_trio
from trioetcd.wire.support.unentered import OPEN_NODE, explained


@wraps(start.open_node)
@explained(OPEN_NODE)
@asynccontextmanager
async def open_node(*arguments: Any, **named: Any) -> AsyncIterator[Node]:
    if is_in_trio():
        keep_clock_running()  # first, because the actors keep the clock that they find
    async with start.open_node(*arguments, **named) as node:
        yield node
