"""Replacement of members while their cluster serves, as after the loss of a disk.

The old member is removed for good.  A new one with an empty disk takes its name and address, first
as a learner.  So clients need no new URLs, and all kinds of membership changes happen.
"""

import random
from collections.abc import Callable, Sequence
from dataclasses import replace

import trio

from tests.sim.member import FaultyMember
from tests.sim.workloads.rpc import Connection, User
from trioetcd.testing.network import SimulatedNetwork
from trioetcd.testing.trace import Trace
from trioetcd.wire.errors import (
    DeadlineExceeded,
    EtcdError,
    MemberNotFound,
    MemberNotLearner,
    PeerURLExists,
)
from trioetcd.wire.grpc.client.channel import ChannelOptions, open_channel
from trioetcd.wire.pb import etcdserverpb

ADD, REMOVE, PROMOTE = (
    f"/etcdserverpb.Cluster/Member{name}" for name in ("Add", "Remove", "Promote")
)
ANSWER_SECONDS = 2.0
RETRY_SECONDS = 0.3
FAREWELL_SECONDS = 2.0  # at most, for which a removed member keeps running


class MemberReplacer:
    """Replaces members, and repeats each step until it is done."""

    def __init__(
        self,
        members: Sequence[FaultyMember],
        network: SimulatedNetwork,
        rng: random.Random,
        trace: Trace,
        user: User | None = None,
    ) -> None:
        self._user = user
        self._members = members
        self._host = network.host("operator")
        self._rng = rng
        self._trace = trace

    async def replace(self, member: FaultyMember, serves: Callable[[], None]) -> None:
        """Replace a member.  `serves` is called when the new one serves, before its promotion."""
        assert member.node is not None
        if member.settings.replica:  # it needs no operator
            member.kill()
            await member.ended()
            member.replace_disk(member.settings)
            await self._until_serving(member)
            serves()
            return
        old = member.node.member_id
        self._trace.note("operator", f"removes {member.name}, {old:x}")
        request = etcdserverpb.MemberRemoveRequest(ID=old).SerializeToString()
        await self._insist(REMOVE, request, member, done=MemberNotFound)
        await trio.sleep(self._rng.uniform(0, FAREWELL_SECONDS))
        if member.is_up:
            member.kill()
            await member.ended()
        if member.settings.founders:  # it joins and is promoted by itself
            member.replace_disk(member.settings)
            member.may_exit_as_removed = True  # see "outdated answer" in scenario.py
            await self._until_serving(member, not_as=old)
            member.may_exit_as_removed = False
            serves()
            return
        self._trace.note("operator", f"adds {member.name} again")
        urls = member.settings.peer_urls
        add = etcdserverpb.MemberAddRequest(peerURLs=urls, isLearner=True).SerializeToString()
        await self._insist(ADD, add, member, done=PeerURLExists)
        voters = [one for one in self._members if not one.settings.replica]
        member.replace_disk(
            replace(
                member.settings,
                joins=True,
                initial_cluster={one.name: one.settings.peer_urls for one in voters},
            )
        )
        await self._until_serving(member)
        serves()
        new = member.node.member_id
        self._trace.note("operator", f"promotes {member.name}, {new:x}")
        request = etcdserverpb.MemberPromoteRequest(ID=new).SerializeToString()
        await self._insist(PROMOTE, request, member, done=MemberNotLearner)
        self._trace.note("operator", f"has replaced {member.name}")

    async def _until_serving(self, member: FaultyMember, not_as: int = 0) -> None:
        while member.node is None or member.node.member_id == not_as:
            if not member.is_up:
                await trio.sleep(RETRY_SECONDS)
                member.boot()
            await member.changed.wait()

    async def _insist(
        self, path: str, request: bytes, about: FaultyMember, *, done: type[EtcdError]
    ) -> None:
        """Ask one member after the other until one does it; `done` says that an earlier try did."""
        others = [one for one in self._members if one is not about]
        while True:
            refusal = await self._ask(self._rng.choice(others), path, request)
            if refusal is None or isinstance(refusal, done):
                return
            self._trace.note("operator", f"receives {refusal}")
            await trio.sleep(self._rng.uniform(RETRY_SECONDS, 4 * RETRY_SECONDS))

    async def _ask(self, member: FaultyMember, path: str, request: bytes) -> EtcdError | None:
        options = ChannelOptions(connect_seconds=1.0)
        async with open_channel(self._host, member.address, self._rng, options=options) as channel:
            connection = Connection(channel)
            try:
                with trio.fail_after(ANSWER_SECONDS):
                    if self._user is not None:
                        await connection.log_in(*self._user)
                    await channel.unary(path, request, metadata=connection.metadata)
            except trio.TooSlowError:
                return DeadlineExceeded()
            except EtcdError as error:
                return error
        return None
