"""Classifies what a startup has found in the data directory.  Pure; `inspection.py` reads it.

A log's own records show most damage.  A log that was cut at a record, or replaced by an older
copy, needs a witness: the file `log-end`, the database, or a snapshot file.  If all of these are
lost, the log is trusted, as in etcd.
"""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from enum import Enum

from trioetcd.actors.cluster.member import Member
from trioetcd.actors.cluster.origin import EMPTY, FIRST_TERM, FORGOTTEN, Origin
from trioetcd.actors.raft.core.configuration import Configuration
from trioetcd.actors.raft.types import (
    ConfChangeSingle,
    ConfChangeType,
    NodeID,
    SnapshotMetadata,
    conf_change_of,
)
from trioetcd.actors.snapshot.recovery import Recovered
from trioetcd.actors.wal.log_end import LogEnd
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.healing.identity import Identity
from trioetcd.server.healing.standing import Standing
from trioetcd.server.storage.data_directory import Paths

_UNKNOWN = Origin(is_settled=True)
_RESTORE_BOTH = "restore into an empty directory, and use both its wal and its snap"
_BEFORE_A_COPY = (
    "before you put a copy back, which gives up the later writes, move member/wal and "
    "member/snap away"
)
_OUTGROWN = (
    "its data are an earlier copy, from before its cluster grew (see "
    "`trioetcd manual copies 'A copy from before the cluster grew'`)"
)


@dataclass(frozen=True)
class DatabaseFacts:
    name: str
    damage: str
    position: SnapshotMetadata  # of the last applied entry
    members: tuple[Member, ...]
    seed: int  # see `Origin`; only meaningful before the first request
    has_successor: bool  # a leader's snapshot was received, and is not installed yet

    @property
    def is_restored(self) -> bool:
        """Whether it is as `snapshot restore` has written it."""
        return self.position.term == FIRST_TERM and self.seed != EMPTY


@dataclass(frozen=True)
class Facts:
    """The contents of a data directory that is not empty."""

    paths: Paths
    database: DatabaseFacts
    log: Recovered | None  # None if it is missing or unreadable
    log_error: str  # why that is; with a `log`, damage before the entries that are still needed
    has_log_directory: bool
    log_ids: Identity | None  # as the log's metadata have them
    first_request: int  # its digest, if the log still has it; see `Origin`
    newest_snapshot: int  # the index in the newest snapshot file
    identity: Identity | None  # from `member/identity`
    log_end: LogEnd  # from `member/log-end`; the log's beginning without that file


class Condition(Enum):
    EMPTY = "empty"
    INTACT = "intact"
    DATABASE_DAMAGED = "database damaged"
    LOG_INCOMPLETE = "log incomplete"
    UNUSABLE = "unusable"


@dataclass(frozen=True)
class DiskState:
    """What the decision needs to know of a data directory."""

    condition: Condition
    problem: str = ""  # what is wrong, unless it is empty or intact
    identity: Identity | None = None  # None if no file has the ids
    members: tuple[Member, ...] = ()  # as far as the database and the log name them
    origin: Origin = _UNKNOWN  # the history to which the files belong
    is_blank: bool = False  # the member has joined, but has never received data
    # The incomplete log is readable and includes the database, as in a copy of a running member.
    log_fits_database: bool = False
    database_fault: str = ""  # why the database is unusable, also where the log is incomplete
    database_advice: str = ""  # what an operator has to know before acting on that fault
    last_entry: tuple[int, int] = (0, 0)  # the term and the index, if the log fits the database
    is_outgrown: bool = False  # the only listed voter has given way by the rule `outgrown`

    @property
    def database_problem(self) -> str:
        """The database's fault with its advice, for messages; empty if there is no fault."""
        fault, advice = self.database_fault, self.database_advice
        return f"{fault}; {advice}" if fault and advice else fault

    @property
    def member_id(self) -> NodeID:
        return 0 if self.identity is None else self.identity.member_id

    @property
    def peers(self) -> list[Member]:
        return [member for member in self.members if member.id != self.member_id]

    @property
    def voters(self) -> set[NodeID]:
        return {member.id for member in self.members if not member.is_learner}

    @property
    def is_copy_of_voter(self) -> bool:
        return self.log_fits_database and self.member_id in self.voters and not self.is_outgrown

    @property
    def standing(self) -> Standing:
        """What the copy of a voter reports to its peers."""
        return Standing(self.origin, 0, 0, 0, {}, last_entry=self.last_entry, is_copy=True)

    @property
    def is_alone(self) -> bool:
        """Whether the files show a cluster of one member, apart from its replicas."""
        lists_one = sum(not member.is_replica for member in self.members) == 1
        return lists_one and not (self.is_replica or self.is_outgrown)

    @property
    def is_replica(self) -> bool:
        """Whether the member has joined as a replica, and has not been promoted."""
        unlisted = Member(self.member_id, is_learner=True)
        return next((one for one in self.members if one.id == unlisted.id), unlisted).is_replica


def classify(facts: Facts | None, settings: NodeSettings) -> DiskState:
    """Classify a data directory; `facts` is None for an empty one."""
    if facts is None:
        return DiskState(Condition.EMPTY)
    if _has_leftovers(facts):
        facts = replace(facts, identity=None, log_end=LogEnd())
    if problem := _mismatch(facts, settings):
        return DiskState(Condition.UNUSABLE, problem)
    database, log, identity = facts.database, facts.log, _identity(facts)
    fault, advice = _database_fault(facts)
    state = DiskState(
        Condition.INTACT,
        identity=identity,
        origin=_origin(facts, identity),
        members=_members(facts),
        database_fault=fault,
        database_advice=advice,
    )
    if log is None:
        return replace(state, condition=Condition.LOG_INCOMPLETE, problem=facts.log_error)
    lacking = _entries_lacking(facts, log)
    if problem := lacking or _shorter_than_recorded(facts, log):
        members = state.members if database.members else ()  # a cut log may lack additions
        state = replace(state, condition=Condition.LOG_INCOMPLETE, problem=problem, members=members)
        fits = not lacking and database.position.term > FIRST_TERM and not _is_foreign(facts, log)
        if fits and facts.log_end.is_abandonment and state.voters == {state.member_id}:
            state = replace(state, is_outgrown=True, problem=_OUTGROWN)
        return _as_earlier_copy(state, log) if fits else state
    if fault:
        return replace(state, condition=Condition.DATABASE_DAMAGED, problem=fault)
    return replace(state, is_blank=not (log.log.last_index or database.position.index))


def _as_earlier_copy(state: DiskState, log: Recovered) -> DiskState:
    """The healings in `member/identity` were recorded for a later log, so they are dropped."""
    assert state.identity is not None  # a readable log has the ids
    last = log.entries[-1] if log.entries else log.position
    return replace(
        state,
        identity=replace(state.identity, healed_at={}),
        log_fits_database=True,
        last_entry=(last.term, last.index),
    )


# -- Whether the files belong together


def _has_leftovers(facts: Facts) -> bool:
    """Whether `identity` and `log-end` remain from a log and a database that were replaced."""
    recorded = 0 if facts.identity is None else facts.identity.origin.first
    is_other_history = recorded > FORGOTTEN and facts.first_request not in (0, recorded)
    return is_other_history or _is_new_restore(facts)


def _is_new_restore(facts: Facts) -> bool:
    """Whether no member has run since the log was restored: only a restore votes in term 1."""
    if facts.log is None or facts.database.position.term > FIRST_TERM:
        return False
    return facts.log.hard_state.term == FIRST_TERM and bool(facts.log.hard_state.vote)


def _mismatch(facts: Facts, settings: NodeSettings) -> str:
    """Why the files cannot be used together; empty if they can.

    Recovering one half of a restore from a peer would undo the restore.
    """
    paths, database, stored, ids = facts.paths, facts.database, facts.identity, facts.log_ids
    if settings.wal_dir and not facts.has_log_directory:
        if database.is_restored:
            return (
                f"{paths.snap} holds a restored database, but {paths.wal} is missing: check that "
                "its disk is mounted, and give the restore the same --wal-dir as the member"
            )
        return (
            f"{facts.log_error}: check --wal-dir and that its disk is mounted; if the log is lost, "
            "create that directory, and the member gets a new log from its cluster"
        )
    is_at_log_start = facts.log is not None and facts.log.position[:2] == database.position[:2]
    if _is_new_restore(facts) and not is_at_log_start:
        lack = database.damage or f"{paths.snap} lacks its database"
        return f"{paths.wal} holds the log of a restore, but {lack}: {_RESTORE_BOTH}"
    is_same_restore = is_at_log_start and (not stored or stored.origin.seed in (0, database.seed))
    if database.is_restored and not (is_same_restore or database.has_successor):
        return (
            f"{paths.snap} holds a restored database, but {paths.wal} does not hold the log of "
            f"that restore: {_RESTORE_BOTH}, and give the restore the member's --wal-dir, if any"
        )
    names = {member.id: member.name for member in database.members}
    is_other_log = stored and ids and stored.metadata != ids.metadata
    if stored and is_other_log and names.get(stored.member_id) == settings.name:
        return (
            f"{paths.wal} holds the log of {ids}, but {paths.member} the data of {stored}: check "
            "--wal-dir, or move the wrong log's files away"
        )
    return ""


def _identity(facts: Facts) -> Identity | None:
    """The ids of the log, or else those of the file if the database does not contradict them."""
    stored, listed = facts.identity, [member.id for member in facts.database.members]
    if facts.log_ids is not None:
        return stored if stored and stored.metadata == facts.log_ids.metadata else facts.log_ids
    if stored is None or not stored.member_id:  # see `peers_with_data.py`
        return None
    return stored if not listed or stored.member_id in listed else None


def _origin(facts: Facts, identity: Identity | None) -> Origin:
    if identity is not None and identity.origin.is_settled and identity.origin.first:
        return identity.origin
    return Origin(0, facts.first_request, is_settled=True)


# -- The log


def _shorter_than_recorded(facts: Facts, log: Recovered) -> str:
    recorded, reached = facts.log_end, log.log.position
    if recorded.sequence > reached.sequence:
        return (
            f"{facts.paths.wal} lacks the segment {recorded.sequence:016x}-*.wal: it is missing, "
            "or the log was found incomplete earlier"
        )
    if recorded > reached:
        return _at_end(facts, log, f"it was synced up to offset {recorded.offset}, but ends")
    return ""


def _entries_lacking(facts: Facts, log: Recovered) -> str:
    """Compare the log with the database, or with a snapshot file if there is nothing better."""
    database, paths, contents = facts.database, facts.paths, log.log
    index, term, _ = database.position
    if not index and facts.log_end == LogEnd():
        index = facts.newest_snapshot  # a weak witness: a leader's is saved before the log has it
    if _is_foreign(facts, log):
        return ""
    if index > contents.last_index:
        why = f"{paths.snap} includes entry {index}, but the log ends with {contents.last_index}"
        return _at_end(facts, log, why)
    if term and index > contents.snapshot.index:
        found = contents.entries[index - contents.snapshot.index - 1].term
        if found != term:
            why = f"entry {index} is of term {found} here, but of {term} in the database; it ends"
            return _at_end(facts, log, why)
    return ""


def _at_end(facts: Facts, log: Recovered, why: str) -> str:
    return f"{facts.paths.wal}/{log.log.segments[-1].name}: {why} at offset {log.log.end}"


# -- The database


def _database_fault(facts: Facts) -> tuple[str, str]:
    """Why the database is unusable, and the advice on that.  Either may be empty."""
    database, log = facts.database, facts.log
    if database.has_successor:
        return "", ""
    if database.damage or log is None:
        return database.damage, ""
    if _is_foreign(facts, log):
        return f"{database.name} is the database of another cluster", ""
    if database.position.index < log.position.index:
        fault = (
            f"the database in {facts.paths.snap} ends at log index {database.position.index}, "
            f"but the log begins at {log.position.index}: a file is missing or was replaced"
        )
        return fault, _BEFORE_A_COPY
    return "", ""


def _is_foreign(facts: Facts, log: Recovered) -> bool:
    """Whether the database names none of the members that the log does."""
    in_database = set(Configuration.of(facts.database.position.conf_state).members)
    in_log = {change.node_id for _, change, _ in _changes(log)}
    in_log.update(Configuration.of(log.position.conf_state).members)
    in_log.add(facts.log_ids.member_id if facts.log_ids else 0)
    return bool(in_database) and in_database.isdisjoint(in_log) and not log.log.omitted


# -- The members


def _members(facts: Facts) -> tuple[Member, ...]:
    """The members in the database, after the log's additions and committed removals."""
    database, log = facts.database, facts.log
    members = {member.id: member for member in database.members}
    if log is None:
        return tuple(members.values())
    applied = database.position.index
    if applied < log.position.index or _is_foreign(facts, log):
        listed, applied = Configuration.of(log.position.conf_state), 0
        members = {
            one: replace(members.get(one, Member(one)), is_learner=not listed.is_voter(one))
            for one in listed.members
        }
    for index, change, context in _changes(log):
        if index <= applied or change.type is ConfChangeType.UPDATE_NODE:
            continue
        if change.type is not ConfChangeType.REMOVE_NODE:
            added = members.get(change.node_id) or _described(change.node_id, context)
            members[added.id] = replace(
                added, is_learner=change.type is not ConfChangeType.ADD_NODE
            )
        elif index <= log.hard_state.commit:
            members.pop(change.node_id, None)
    return tuple(members.values())


def _changes(log: Recovered) -> Iterator[tuple[int, ConfChangeSingle, bytes]]:
    """The log's changes of the membership, each with its index and its context."""
    for entry in log.entries:
        if entry.type and entry.data:
            whole = conf_change_of(entry)
            yield from ((entry.index, change, whole.context) for change in whole.as_v2().changes)


def _described(member_id: NodeID, context: bytes) -> Member:
    with suppress(ValueError):  # some changes concern raft alone
        return replace(Member.from_json(context), id=member_id)
    return Member(member_id)
