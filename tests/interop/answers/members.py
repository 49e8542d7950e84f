"""A cluster on a thread of the test's process, so that a test can change its state and its limits.

Other programs reach it through real sockets.
"""

import re
import threading
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from dataclasses import replace
from typing import Any
from urllib.request import urlopen

import trio

import trioetcd
from tests.interop.processes import READY_SECONDS
from trioetcd.testing.nodes import Cluster, member_settings, open_members

LISTEN = ("http://127.0.0.1:0",)
SETTINGS = member_settings(3, trioetcd.NodeSettings(bcrypt_cost=4))


class Members:
    """Three voters.  `odd` is the member whose answers are tested, at first a follower."""

    def __init__(self, cluster: Cluster, client: trioetcd.Client, nursery: trio.Nursery) -> None:
        self.cluster = cluster
        self.client = client
        self.nursery = nursery
        self.odd = next(node for node in cluster if node is not cluster.leader)
        self._token = trio.lowlevel.current_trio_token()

    def run(self, function: Callable[..., Awaitable[Any]], *arguments: Any) -> Any:
        return trio.from_thread.run(function, *arguments, trio_token=self._token)

    def addresses(self, endpoints: str) -> list[str]:
        """For "one", that of `odd`.  For "all", those of two other members follow."""
        others = [node for node in self.cluster if node is not self.odd][:2]
        nodes = [self.odd] if endpoints == "one" else [self.odd, *others]
        return [node.client_urls[0].removeprefix("http://") for node in nodes]

    def calls_at_odd(self, method: str) -> int:
        """How many calls of a method, such as `Put`, have arrived at `odd`."""
        with urlopen(f"{self.odd.client_urls[0]}/metrics", timeout=READY_SECONDS) as response:
            metrics = response.read().decode()
        pattern = rf'^grpc_server_started_total{{grpc_method="{method}".* (\d+)$'
        return sum(map(int, re.findall(pattern, metrics, re.MULTILINE)))

    async def add_replica(self) -> None:
        """Start a replica, which becomes `odd`."""
        settings = replace(
            SETTINGS[0],
            name="replica",
            peer_urls=("http://replica:2380",),
            client_urls=("http://replica:2379",),
            initial_cluster={},
            join=SETTINGS[0].client_urls,
            replica=True,
        )
        await self.nursery.start(self.cluster._run_member, settings, LISTEN)
        self.cluster.names.append(settings.name)
        self.odd = self.cluster[3]


@contextmanager
def running_members() -> Iterator[Members]:
    started, ended = Future(), Future()

    async def serve() -> None:
        async with (
            open_members(Cluster, SETTINGS, [LISTEN] * 3) as cluster,
            cluster.leader.client() as client,
            trio.open_nursery() as nursery,
        ):
            started.set_result(Members(cluster, client, nursery))
            await trio.sleep_forever()

    def run() -> None:
        try:
            ended.set_result(trio.run(serve))
        except BaseException as error:
            (ended if started.done() else started).set_exception(error)

    async def stop() -> None:
        members.nursery.cancel_scope.cancel()

    threading.Thread(target=run, daemon=True).start()
    members = started.result(READY_SECONDS)
    try:
        yield members
    finally:
        if not ended.done():
            members.run(stop)
        ended.result(READY_SECONDS)
