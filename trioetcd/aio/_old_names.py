"""Names that `from trioetcd.aio import *` gave in 0.1.0.  They are kept only for old programs."""

from __future__ import annotations

import asyncio
import inspect
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from functools import cache, partial, update_wrapper
from types import TracebackType
from typing import Any, ParamSpec, TypeVar

import trio

from trioetcd.aio._proxies import Block, Both, Collection, Iteration, P, Proxy, T, in_asyncio, run
from trioetcd.client import client as trio_client
from trioetcd.client.bridge.guest import Answer, in_loop, in_trio
from trioetcd.client.bridge.proxies import (
    Mapped,
    has_waiting_methods,
)
from trioetcd.client.recipes.lock import asking_task
from trioetcd.process.interrupts import Undisturbed
from trioetcd.wire.support.tasks import is_in_trio

__all__ = [
    "AbstractAsyncContextManager",
    "Answer",
    "Any",
    "AsyncIterator",
    "Awaitable",
    "Block",
    "Both",
    "Callable",
    "Collection",
    "Iteration",
    "Mapped",
    "P",
    "ParamSpec",
    "Proxy",
    "T",
    "TracebackType",
    "TypeVar",
    "Undisturbed",
    "annotations",
    "asking_task",
    "asyncio",
    "cache",
    "cancelled_in",
    "deque",
    "has_waiting_methods",
    "in_asyncio",
    "in_loop",
    "in_trio",
    "inspect",
    "is_in_trio",
    "partial",
    "run",
    "trio",
    "trio_client",
    "update_wrapper",
]


async def cancelled_in(scope: trio.CancelScope) -> None:
    """End the scope's block as cancelled."""
    scope.cancel()
    await trio.lowlevel.checkpoint()
