"""Corruption checks: members compare hashes of their keys.

A difference raises the CORRUPT alarm; at startup, it makes the member exit.  All members
hash the keys at the same revision, and were last compacted at the same revision: other hashes
cannot be compared.

The hash of a majority of all voters counts as right, even if the leader has another.  Learners do
not count, since they copy the leader.  Without such a majority the alarm names no member.
Source: etcd server/etcdserver/corrupt.go.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Hashable, Iterable, Mapping
from functools import partial

import trio

from trioetcd.actors.cluster.membership import Membership
from trioetcd.actors.kernel import ActorStopped
from trioetcd.actors.mvcc.store import Store
from trioetcd.server.api.pipeline.proposals import Proposals
from trioetcd.server.api.pipeline.reads import Reads
from trioetcd.server.peer.links import Links
from trioetcd.server.peer.protocol import HASH_KV
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.go import show_duration
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.log import Log

HASH_SECONDS = 30.0  # for a member to compute its hash; the request timeout is added for the link
NO_MEMBER = 0  # in an alarm, as in etcd: no majority shows which member is corrupt

Hash = etcdserverpb.HashKVResponse
LocalHash = Callable[[bytes], Awaitable[bytes]]
"""This member's response to a HashKVRequest."""


class Inconsistent(Exception):
    """Members have different data at the same revision."""


class CorruptionChecks:
    def __init__(
        self,
        own: int,
        local: LocalHash,
        membership: Membership,
        links: Links,
        store: Store,
        reads: Reads,
        proposals: Proposals,
        log: Log,
    ) -> None:
        self._own = own
        self._local = local
        self._membership = membership
        self._links = links
        self._store = store
        self._reads = reads
        self._proposals = proposals
        self._log = log
        self._timeout = HASH_SECONDS + proposals.timeout

    # -- Before serving

    async def check_initially(self) -> None:
        """Compare with all members that can be reached, before this one serves.

        Raises:
            Inconsistent: members have different data, and no majority has those of this one.
        """
        self._log.info("starting initial corruption check", timeout=show_duration(self._timeout))
        with trio.move_on_after(self._proposals.timeout):
            await self._links.until_active()
        own = await self._hash(0)
        hashes = {self._own: own.hash}
        for other, remote in (
            await self._request_hashes(own.hash_revision, self._others())
        ).items():
            is_comparable = remote.compact_revision == own.compact_revision
            if is_comparable:
                hashes[other] = remote.hash
            if remote.hash == own.hash:
                continue
            kind = "hash" if is_comparable else "compact revision"
            self._log.warning(
                f"found different {kind} values from remote peer",
                local_member_revision=own.hash_revision,
                local_member_compact_revision=own.compact_revision,
                local_member_hash=own.hash,
                remote_peer_id=f"{other:x}",
                remote_peer_endpoints=list(self._membership.members[other].peer_urls),
                remote_peer_revision=remote.header.revision,
                remote_peer_compact_revision=remote.compact_revision,
                remote_peer_hash=remote.hash,
            )
        blamed = self._blame(hashes)
        found = f"{self._own:x} found data inconsistency with peers"
        if self._own in blamed:
            raise Inconsistent(f"{found}: a majority has other data than this member")
        if NO_MEMBER in blamed:
            raise Inconsistent(f"{found}: no majority shows which data are right; keep all copies")
        if blamed:
            self._log.warning(
                "other members differ from the majority, which includes this member",
                peer_ids=[f"{member:x}" for member in blamed],
            )
        else:
            self._log.info("initial corruption checking passed; no corruption")

    # -- A leader's duties

    def every(self, seconds: float) -> Callable[[int], Awaitable[None]]:
        """A leader's duty: compare all members at their current revision."""

        async def duty(term: int) -> None:
            while True:
                await trio.sleep(seconds)
                await self._guarded(self.check_now)

        return duty

    def every_compaction(self, seconds: float) -> Callable[[int], Awaitable[None]]:
        """A leader's duty: compare all members at each new compaction."""

        async def duty(term: int) -> None:
            revision, hashes = 0, dict[int, Hash]()
            while True:
                await trio.sleep(seconds)
                if revision != self._store.finished_compaction:
                    revision, hashes = self._store.finished_compaction, {}
                self._log.info("starting compact hash check", timeout=show_duration(self._timeout))
                is_new = revision > 0 and not self._membership.members.keys() <= hashes.keys()
                if is_new:
                    await self._guarded(partial(self._check_at, revision, hashes))
                self._log.info(
                    "finished compaction hash check", number_of_hashes_checked=int(is_new)
                )

        return duty

    async def _guarded(self, check: Callable[[], Awaitable[None]]) -> None:
        try:
            await check()
        except (EtcdError, ActorStopped) as error:
            self._log.warning("failed to check for corruption", error=str(error))

    async def check_now(self) -> None:
        """Raise an alarm for every member whose data or revision differs from the majority's.

        A member may respond with a revision that this leader has yet to apply.  So the leader reads
        its own revision again after the responses: a member that is still ahead differs from it.
        """
        first = await self._hash(0)
        remote = await self._request_hashes(first.hash_revision, self._others())
        await self._reads.current()
        again = await self._hash(0)
        same = (first.hash_revision, first.compact_revision)
        at = {"revision_1": first.hash_revision, "compact_revision_1": first.compact_revision}
        at |= {"revision_2": again.hash_revision, "compact_revision_2": again.compact_revision}
        if (again.hash_revision, again.compact_revision) == same and again.hash != first.hash:
            self._log.warning("found hash mismatch", hash_1=first.hash, hash_2=again.hash, **at)
            await self._alarm(self._own)
        # By member: whether it is ahead of this leader, and its hash.
        states = {self._own: (False, first.hash)}
        for other, answer in remote.items():
            is_ahead = (
                answer.header.revision > again.hash_revision
                or answer.compact_revision > again.compact_revision
            )
            differs = (
                answer.compact_revision == first.compact_revision and answer.hash != first.hash
            )
            if is_ahead or answer.compact_revision == first.compact_revision:
                states[other] = is_ahead, answer.hash
            if is_ahead or differs:
                self._log.warning(
                    "same compact revision then hashes must match"
                    if differs
                    else "revision from follower must be less than or equal to leader's",
                    leader_revision=again.hash_revision,
                    leader_compact_revision=again.compact_revision,
                    leader_hash=first.hash,
                    follower_revision=answer.header.revision,
                    follower_compact_revision=answer.compact_revision,
                    follower_hash=answer.hash,
                    follower_peer_id=f"{other:x}",
                )
        for member in self._blame(states):
            await self._alarm(member)
        self._log.info("finished peer corruption check", number_of_peers_checked=len(remote))

    async def _check_at(self, revision: int, hashes: dict[int, Hash]) -> None:
        """Raise an alarm for members whose hash at a compacted revision is not the majority's.

        `hashes` has the responses from earlier checks of this revision.  Missing members were
        not reached, or had not compacted yet; they are queried and added.
        """
        if self._own not in hashes:
            hashes[self._own] = await self._hash(revision)
        compacted = hashes[self._own].compact_revision
        missing = [member for member in self._others() if member not in hashes]
        answers = await self._request_hashes(revision, missing)
        comparable = {
            member: answer
            for member, answer in answers.items()
            if answer.compact_revision == compacted
        }
        if not comparable:
            return
        wrong = self._blame({member: one.hash for member, one in (hashes | comparable).items()})
        for member in wrong:
            await self._alarm(member)
        hashes.update(comparable)
        for member in wrong:
            self._log.error(
                "Detected compaction hash mismatch",
                leader_id=f"{self._own:x}",
                leader_revision=revision,
                leader_compact_revision=compacted,
                leader_hash=hashes[self._own].hash,
                peer_hashes={f"{peer:x}": one.hash for peer, one in hashes.items()},
                peer_ids=f"{member:x}",
                quorum_exist=member != NO_MEMBER,
            )
        if not wrong and self._membership.members.keys() <= hashes.keys():
            self._log.info(
                "successfully checked hash on whole cluster",
                number_of_peers_checked=len(self._others()),
                revision=revision,
                compactRevision=compacted,
            )

    def _blame(self, states: Mapping[int, Hashable]) -> list[int]:
        """The members whose state is not the majority's; `NO_MEMBER` if no state has a majority."""
        members = self._membership.members
        voters = {voter.id for voter in self._membership.voters}
        states = {member: state for member, state in states.items() if member in members}
        if len(set(states.values())) <= 1:
            return []
        votes = Counter(state for member, state in states.items() if member in voters)
        for right, count in votes.items():
            if count * 2 > len(voters):
                return [member for member, state in states.items() if state != right]
        return [NO_MEMBER]

    # -- Steps

    def _others(self) -> list[int]:
        return [member for member in self._membership.members if member != self._own]

    async def _hash(self, revision: int) -> Hash:
        request = etcdserverpb.HashKVRequest(revision=revision)
        return Hash.FromString(await self._local(request.SerializeToString()))

    async def _request_hashes(self, revision: int, members: Iterable[int]) -> Mapping[int, Hash]:
        """The hashes of all members that respond."""
        request = etcdserverpb.HashKVRequest(revision=revision).SerializeToString()
        answers: dict[int, Hash] = {}

        async def ask(other: int) -> None:
            channel = self._links.channel(other)
            if channel is None:
                return
            introduction = self._links.introduction(other)
            try:
                answer = await channel.unary(
                    HASH_KV, request, metadata=introduction, timeout=self._timeout
                )
                answers[other] = Hash.FromString(answer)
            except EtcdError as error:  # it has not reached the revision, or has compacted it
                self._log.debug("no hash of a member", peer_id=f"{other:x}", error=str(error))

        async with trio.open_nursery() as nursery:
            for other in members:
                nursery.start_soon(ask, other)
        return answers

    async def _alarm(self, member: int) -> None:
        if member == NO_MEMBER:
            self._log.error("found hash mismatch: no majority shows which data are right")
        else:
            self._log.error("found hash mismatch: data corruption", member_id=f"{member:x}")
        request = etcdserverpb.AlarmRequest(
            action=etcdserverpb.AlarmRequest.ACTIVATE,
            memberID=member,
            alarm=etcdserverpb.CORRUPT,
        )
        await self._proposals.propose("alarm", request.SerializeToString())
