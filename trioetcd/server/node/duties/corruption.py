"""Corruption checks: members compare hashes of their keys.

A difference raises the CORRUPT alarm; at startup, it makes the member exit.  All members
hash the keys at the same revision, and were last compacted at the same revision: other hashes
cannot be compared.
Source: etcd server/etcdserver/corrupt.go.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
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
            Inconsistent: a member has different data.
        """
        self._log.info("starting initial corruption check", timeout=show_duration(self._timeout))
        with trio.move_on_after(self._proposals.timeout):
            await self._links.until_active()
        own, is_same = await self._hash(0), True
        for other, remote in (
            await self._request_hashes(own.hash_revision, self._others())
        ).items():
            if remote.hash == own.hash:
                continue
            is_comparable = remote.compact_revision == own.compact_revision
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
            is_same = is_same and not is_comparable
        if not is_same:
            raise Inconsistent(f"{self._own:x} found data inconsistency with peers")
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
        """Raise an alarm for every member whose data differs, or whose revision is ahead.

        A member may respond with a revision that this leader has yet to apply.  So the leader reads
        its own revision again after the responses: a member that is still ahead is corrupt.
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
        for other, answer in remote.items():
            is_ahead = (
                answer.header.revision > again.hash_revision
                or answer.compact_revision > again.compact_revision
            )
            differs = (
                answer.compact_revision == first.compact_revision and answer.hash != first.hash
            )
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
                await self._alarm(other)
        self._log.info("finished peer corruption check", number_of_peers_checked=len(remote))

    async def _check_at(self, revision: int, hashes: dict[int, Hash]) -> None:
        """Raise an alarm for members that differ from the majority, if there is a majority.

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
        wrong = self._outliers({**hashes, **comparable})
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
                peer_hash=hashes[member].hash,
                peer_ids=f"{member:x}",
                quorum_exist=len(wrong) < len(hashes),
            )
        if not wrong and self._membership.members.keys() <= hashes.keys():
            self._log.info(
                "successfully checked hash on whole cluster",
                number_of_peers_checked=len(self._others()),
                revision=revision,
                compactRevision=compacted,
            )

    def _outliers(self, hashes: Mapping[int, Hash]) -> list[int]:
        members = self._membership.members
        alike = {member: answer.hash for member, answer in hashes.items() if member in members}
        if len(set(alike.values())) <= 1:
            return []
        quorum = len(self._membership.voters) // 2 + 1
        counts = [(list(alike.values()).count(value), value) for value in set(alike.values())]
        most, right = max(counts)
        return [member for member, value in alike.items() if most < quorum or value != right]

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
        self._log.error("found hash mismatch: data corruption", member_id=f"{member:x}")
        request = etcdserverpb.AlarmRequest(
            action=etcdserverpb.AlarmRequest.ACTIVATE,
            memberID=member,
            alarm=etcdserverpb.CORRUPT,
        )
        await self._proposals.propose("alarm", request.SerializeToString())
