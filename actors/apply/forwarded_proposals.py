"""Proposals that another member appends, and the callers that wait for them here.

A follower sends a proposal to the leader. When the entry is applied here, the follower recognizes
it by its request id. A member that does not append a proposal declines it, and it is withdrawn. A
leader that is lost takes proposals with it: once the first entry of a later term is applied, their
fate is unknown.
Source: etcd server/etcdserver/v3_server.go (parseProposeCtxErr).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from trioetcd.actors.apply.operation import Malformed, request_id
from trioetcd.actors.raft.interfaces import DeclinedProposal
from trioetcd.actors.raft.types import (
    ConfChange,
    ConfChangeMalformed,
    Entry,
    ReplySlot,
    Result,
    Results,
    conf_change_of,
)
from trioetcd.wire.errors import RequestTimeout, TimeoutLeaderFailure

MAX_GROUPS = 65_536  # messages to the leader that are remembered at once
FORGOTTEN_SECONDS = 300.0  # clients have given up by then, whatever the settings


class _Group(NamedTuple):
    """Entries that were sent to the leader together."""

    token: int  # number of the message
    proposals: Sequence[bytes | ConfChange]
    request_ids: Sequence[int]
    term: int  # term in which they were sent
    reply: ReplySlot[Results]
    since: float
    found: dict[int, Result]  # results so far, by request id


class ForwardedProposals:
    """Groups of entries, in the order of their messages.

    Invariant: a group is dropped as a whole, answered or forgotten; terms ascend.
    """

    def __init__(self) -> None:
        self.groups: dict[int, _Group] = {}  # by the first request id
        self._group_of: dict[int, int] = {}
        self._lost_term = 0  # what was sent up to this term can no more be declined
        self._applied_term = 0

    def expect(
        self,
        token: int,
        proposals: Sequence[bytes | ConfChange],
        term: int,
        reply: ReplySlot[Results],
        now: float,
    ) -> None:
        """Add proposals that were sent in `term`, in the message `token`."""
        self._forget_old(now)
        ids = [one.id if isinstance(one, ConfChange) else request_id(one) for one in proposals]
        first = ids[0]
        self.groups[first] = _Group(token, proposals, ids, term, reply, now, {})
        for one in ids:
            self._group_of[one] = first

    def _forget_old(self, now: float) -> None:
        while self.groups:
            first, oldest = next(iter(self.groups.items()))
            if len(self.groups) < MAX_GROUPS and now - oldest.since < FORGOTTEN_SECONDS:
                return
            self._forget(first)
            if not oldest.reply.done:
                oldest.reply.refuse(RequestTimeout())

    def withdraw(self, token: int) -> list[DeclinedProposal]:
        """Remove and return the proposals of a declined message: they will never be in a log."""
        found = {}
        for first, group in self.groups.items():
            if group.token > token:
                break
            if group.token == token:
                found[first] = group
        for first in found:
            self._forget(first)
        return [
            DeclinedProposal(group.proposals, group.reply, group.since)
            for group in found.values()
            if not group.reply.done
        ]

    def give_up(self) -> None:
        """Refuse everything: a leader's snapshot replaces the state.

        Whether it includes the proposals is unknown.
        """
        for group in self.groups.values():
            if not group.reply.done:
                group.reply.refuse(RequestTimeout())
        self.groups.clear()
        self._group_of.clear()

    def answer(self, entries: Sequence[Entry], results: Sequence[Result]) -> None:
        """Give the results of applied entries to the callers that wait for them."""
        for entry, result in zip(entries, results, strict=True):
            one = _id_of(entry)
            first = self._group_of.get(one)
            if first is not None:
                self._add_result(first, one, result)
        self._applied_term = entries[-1].term
        self._give_up_lost()

    def _add_result(self, first: int, one: int, result: Result) -> None:
        group = self.groups[first]
        group.found[one] = result
        if len(group.found) == len(group.request_ids):
            self._forget(first)
            if not group.reply.done:
                group.reply.answer([group.found[each] for each in group.request_ids])

    def lose_leaders(self, term: int) -> None:
        """Mark the leaders up to `term` as lost, with all that was sent to them."""
        self._lost_term = max(self._lost_term, term)
        self._give_up_lost()

    def _give_up_lost(self) -> None:
        """Refuse proposals to lost leaders once an entry of a later term is applied.

        Terms never fall in the log. A proposal to an earlier leader that is not there by now can
        come only if that leader has passed it on to its successor.
        """
        while self.groups:
            first, group = next(iter(self.groups.items()))
            if group.term > self._lost_term or group.term >= self._applied_term:
                break
            self._forget(first)
            if not group.reply.done:
                unknown = TimeoutLeaderFailure()
                if group.found:  # the others may have been truncated
                    group.reply.answer([group.found.get(one, unknown) for one in group.request_ids])
                else:
                    group.reply.refuse(unknown)

    def _forget(self, first: int) -> None:
        for one in self.groups.pop(first).request_ids:
            self._group_of.pop(one, None)


def _id_of(entry: Entry) -> int:
    """The request id by which the proposer knows an entry; 0 if no caller can wait for it."""
    try:
        if entry.type:
            change = conf_change_of(entry)
            return change.id if isinstance(change, ConfChange) else 0
        return request_id(entry.data) if entry.data else 0
    except (Malformed, ConfChangeMalformed):
        return 0
