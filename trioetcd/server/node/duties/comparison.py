"""A leader's duty: notice members whose data differ from its own, and report them.

It always runs, because it compares checksums that the members keep anyway (`fingerprints.py`).  It
only reports.  The checks in `corruption.py`, which read all keys and raise an alarm, are optional.
Members that run etcd or a release up to 0.8.0 have no fingerprints, and are not compared.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

import trio

from trioetcd.actors.kernel import ActorStopped
from trioetcd.server.node.duties.differences import KEYS, PARTS, Differences, Fingerprint, compare
from trioetcd.server.node.duties.fingerprints import APPLY_SECONDS, CHECKSUM_SECONDS, Fingerprints
from trioetcd.server.peer.protocol import FINGERPRINT
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.support.fan_out import ask_all

if TYPE_CHECKING:
    from trioetcd.server.node.components import Components

PAUSE_SECONDS = 10.0  # between comparisons
SHORT_PAUSE_SECONDS = 2.0  # after an election, and after a comparison that has left a doubt
ALONE_SECONDS = 30.0  # for a sole member, which rests
REMINDER_SECONDS = 300.0  # between log lines about the same differences
REMEDY = (
    "each member may have acknowledged writes that the others lack, so stop the writers and save a "
    "snapshot of every member before you replace any; then run `trioetcd ctl doctor`, and see "
    "`trioetcd manual recovery 'Members with different data'`"
)


class Comparison:
    def __init__(self, parts: Components) -> None:
        self.fingerprints = Fingerprints(parts)
        self.differences = Differences()  # empty unless this member leads
        self.completed = 0  # comparisons of this member's keys with a peer's
        self._parts = parts
        self._remind_at = 0.0

    async def run(self, term: int) -> None:
        pause = SHORT_PAUSE_SECONDS
        try:
            while True:
                await trio.sleep(pause)
                known, peers = set(self.differences.confirmed), self._peers()
                pause = PAUSE_SECONDS if peers else ALONE_SECONDS
                with suppress(EtcdError, ActorStopped):  # this member is damaged, busy or stopping
                    if peers and not await self._compare_with(peers):
                        pause = SHORT_PAUSE_SECONDS
                self.differences.keep_only(self._parts.membership.members)
                self._report(known)
        finally:
            self.differences = Differences()  # the next leader finds them again

    def _peers(self) -> list[int]:
        parts = self._parts
        others = parts.membership.members.keys() - {parts.member_id, *parts.links.etcd_members}
        return sorted(others)

    async def _compare_with(self, peers: list[int]) -> bool:
        """Return whether the result is clear for all peers that have responded."""
        before, answers = await self._collect(peers)
        if ahead := [peer for peer, one in answers.items() if one.applied > before.applied]:
            try:  # a peer may apply an entry before the leader does
                await self._parts.reads.current()
                await self._parts.reads.leader_applied()
            except EtcdError:  # those peers may have a newer leader
                answers = {peer: one for peer, one in answers.items() if peer not in ahead}
        after, is_clear = await self.fingerprints.take(), True
        for peer, answer in answers.items():
            same = compare(before, answer, after, self._parts.core.log.term(answer.applied) or 0)
            self.differences.note(peer, same)
            self.completed += KEYS in same
            is_clear &= all(
                same.get(part) or (peer, part) in self.differences.confirmed for part in PARTS
            )
        return is_clear

    async def _collect(self, peers: list[int]) -> tuple[Fingerprint, dict[int, Fingerprint]]:
        """Return this member's fingerprint, and those of the peers that respond."""
        own, answers = await self.fingerprints.take(), dict[int, Fingerprint]()
        seconds = APPLY_SECONDS + CHECKSUM_SECONDS + self._parts.proposals.timeout

        async def ask(peer: int) -> Fingerprint:
            call = self._parts.links.call_connected
            return Fingerprint.decode(await call(peer, FINGERPRINT, own.encode(), seconds))

        async def ask_peers() -> None:
            answers.update(await ask_all(peers, ask, ignoring=(EtcdError,)))

        keys = None
        async with trio.open_nursery() as nursery:
            nursery.start_soon(ask_peers)
            with self.fingerprints.limiting_compaction(own), suppress(EtcdError, ActorStopped):
                keys = await self.fingerprints.checksum_of_keys(own)
        return own._replace(keys=keys), answers

    def _report(self, known: set[tuple[int, str]]) -> None:
        found, log = self.differences.confirmed, self._parts.log
        if found and (found != known or trio.current_time() >= self._remind_at):
            self._remind_at = trio.current_time() + REMINDER_SECONDS
            log.error(
                "members have different data",
                peer_ids=sorted({f"{member:x}" for member, _ in found}),
                differing=sorted({part for _, part in found}),
                remedy=REMEDY,
            )
        elif known and not found:
            log.info("the members have the same data again")
