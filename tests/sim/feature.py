"""The interface through which a simulation runs a feature's settings, clients and checks."""

import random
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any
from unittest.mock import patch

from tests.sim.cluster import Cluster
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.testing.trace import TraceLog

type Settings = list[NodeSettings]


class Feature:
    """One feature in one run.  The simulation calls the methods in this order."""

    chance = 0.2  # that a seed chooses it
    voters = 1  # that it needs at least
    excludes: tuple[str, ...] = ()  # features that a seed does not choose together with it

    def __init__(self, rng: random.Random, cleanup: ExitStack) -> None:
        self.uses = 0
        self._rng = rng
        self._cleanup = cleanup

    def configure(self, members: Settings) -> Settings:
        """Return the members' settings with this feature."""
        return members

    async def start(self, cluster: Cluster) -> None:
        """Boot members in a particular way.  The simulation then boots those that are down."""

    async def prepare(self, cluster: Cluster) -> None:
        """Called when all members serve."""

    async def watch(self, cluster: Cluster) -> None:
        """Run clients that only read; cancelled after the history was checked."""

    async def work(self, cluster: Cluster) -> None:
        """Run clients; cancelled when the faults end."""

    async def check(self, cluster: Cluster) -> None:
        """Called when the cluster has recovered and is idle.  Raises Violation."""

    def _patch(self, owner: object, name: str, value: object) -> None:
        self._cleanup.enter_context(patch.object(owner, name, value))

    def _after(self, owner: type, method: str, observe: Callable[..., None]) -> None:
        """Call `observe` with the positional arguments of each successful call of a method."""
        original = getattr(owner, method)

        def observed(*arguments: Any, **keywords: Any) -> Any:
            result = original(*arguments, **keywords)
            observe(*arguments)
            return result

        self._patch(owner, method, observed)

    def _count(self, *_: object) -> None:
        self.uses += 1

    def _count_log_lines(self, *beginnings: str) -> None:
        def observe(log: TraceLog, message: str) -> None:
            self.uses += message.startswith(beginnings)

        self._after(TraceLog, "info", observe)
