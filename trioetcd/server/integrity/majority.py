"""Decides which members are outvoted, which means that they must not serve their keys.

A member is *outvoted* when a majority of all voters has twice agreed with each other, and not with
that member, on the keys at one revision.  It stays outvoted until it has twice agreed with such a
majority.  `differences.py` compares two members, and `outvoted.py` has the consequences.

The rule cannot hit a healthy member, and cannot stop the cluster:

- Only equal checksums are agreement.  A member that is silent, runs etcd, or is catching up,
  compacting or defragmenting has no checksum, but still counts among all voters.  Learners and
  replicas are judged, but do not count, because they have copied a leader.
- Any two majorities share a voter, so at most one version of the keys has a majority, and that
  majority keeps serving.  With two voters, or with four that are split in half, nobody is outvoted.
- A lack of evidence changes nothing in either direction.

The leader only collects the evidence, and is outvoted like any other member.  The rule does not
say that the majority is right: an outvoted member may hold writes that the majority lacks.

Pure.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from trioetcd.server.integrity.counting import is_majority, majority_value
from trioetcd.server.integrity.differences import Fingerprint


@dataclass(frozen=True)
class Poll:
    """The result of one comparison of the leader's keys with those of its peers."""

    voters: Collection[int]
    leader: int
    checksum: int | None  # of the leader's keys
    answers: Mapping[int, Fingerprint]  # of the peers that have responded
    same: Mapping[int, bool]  # whether a peer has the leader's keys; left out if that is unknown

    def findings(self, second_answers: Mapping[int, Fingerprint]) -> dict[int, bool]:
        """Return whether each member agrees with a majority.  Members are left out if unknown.

        `second_answers` are the opponents' to `second_question`.  An outvoted leader judges no
        other member, because it has only compared them with itself.
        """
        allies = [self.leader, *(peer for peer, is_same in self.same.items() if is_same)]
        if is_majority(allies, self.voters):
            return {self.leader: True, **self.same}
        question = self.second_question
        second = {
            peer: one.keys
            for peer, one in second_answers.items()
            if question and _fits(one, question)
        }
        if self._has_majority(self._other_checksums) or self._has_majority(second):
            return {self.leader: False}
        return {}

    @property
    def opponents(self) -> list[int]:
        """The voters whose keys differ from the leader's."""
        return [peer for peer, is_same in self.same.items() if peer in self.voters and not is_same]

    @property
    def second_question(self) -> Fingerprint | None:
        """The state at which the opponents must be compared with each other, if that is needed.

        Their first answers may say nothing about that.  For example, they have no checksum at a
        revision that only the leader has.  If a majority has one revision, it is the median.
        """
        could_outvote = is_majority(self.opponents, self.voters)
        if not could_outvote or self._has_majority(self._other_checksums):
            return None
        states = sorted((self.answers[one] for one in self.opponents), key=lambda one: one.revision)
        return states[len(states) // 2]

    @property
    def _other_checksums(self) -> dict[int, int | None]:
        """The opponents' checksums at the leader's revision, where they differ from its own."""
        checksums = {peer: self.answers[peer].keys for peer in self.opponents}
        return {peer: one for peer, one in checksums.items() if self.checksum not in (None, one)}

    def _has_majority(self, checksums: Mapping[int, int | None]) -> bool:
        return majority_value(checksums, self.voters) is not None


def _fits(answer: Fingerprint, question: Fingerprint) -> bool:
    """Members with different revisions after the same entry share only the start of a history."""
    return answer.applied > question.applied or answer.revision == question.revision


class Tally:
    """The findings of one leadership.  Each counts once the next poll has repeated it.

    A single finding could be about a member that is just replacing its data.
    """

    def __init__(self) -> None:
        self.has_doubt = False  # the last poll has found something that the next one must repeat
        self._last: dict[int, bool] = {}

    def note(self, findings: Mapping[int, bool], outvoted: Collection[int]) -> dict[int, bool]:
        """Return the members whose state has to change, and whether each is outvoted from now on.

        `outvoted` are the members that have called themselves outvoted in this poll.
        """
        # A finding is news if a member agrees and is outvoted, or disagrees and is not.
        news = {one: agrees for one, agrees in findings.items() if agrees == (one in outvoted)}
        changes = {one: not agrees for one, agrees in news.items() if self._last.get(one) == agrees}
        self._last |= findings
        self.has_doubt = len(changes) < len(news)
        return changes
