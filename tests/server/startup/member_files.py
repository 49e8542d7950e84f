"""The files of a stopped member, written by hand to a disk in memory."""

import random
from collections.abc import Sequence

from trioetcd.actors.backend.buckets import CONF_STATE, CONSISTENT_INDEX, MEMBERS, META, TERM
from trioetcd.actors.backend.engine import MemoryEngine
from trioetcd.actors.cluster.initial_cluster import first_entries
from trioetcd.actors.cluster.member import Member, conf_state_json
from trioetcd.actors.raft.types import ConfState, Entry, EntryType, HardState
from trioetcd.actors.snapshot.transfer import store_rows
from trioetcd.actors.wal.log_end import LogEnd, write_end
from trioetcd.actors.wal.memory_disk import MemoryDisk
from trioetcd.actors.wal.records import SnapshotRecord
from trioetcd.actors.wal.writer import LogWriter
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.healing.identity import Identity
from trioetcd.server.startup.actions import Situation
from trioetcd.server.startup.disk_state import DiskState, classify
from trioetcd.server.startup.inspection import inspect
from trioetcd.server.storage.data_directory import Databases, DataDirectory
from trioetcd.wire.support.log import NullLog

VOTERS = (1, 2, 3)
LAST_INDEX, LAST_TERM = 6, 3


def member(member_id: int) -> Member:
    return Member(member_id, (f"http://m{member_id}:2380",), name=f"m{member_id}")


def database(index: int, term: int = LAST_TERM, voters: tuple[int, ...] = VOTERS) -> MemoryEngine:
    """Return a database whose last applied entry has this index and term."""
    meta = {
        CONSISTENT_INDEX: index.to_bytes(8, "big"),
        TERM: term.to_bytes(8, "big"),
        CONF_STATE: conf_state_json(ConfState(voters)),
    }
    members = [(b"%x" % one, member(one).to_json()) for one in voters]
    engine = MemoryEngine()
    store_rows(engine, {META: sorted(meta.items()), MEMBERS: members})
    return engine


class MemberFiles:
    """The directory of member 1, whose log adds the voters and then has empty entries."""

    def __init__(
        self, engine: MemoryEngine, voters: tuple[int, ...] = VOTERS, commit: int = LAST_INDEX
    ) -> None:
        self.settings, self.disk = NodeSettings(data_dir="/data"), MemoryDisk()
        self.directory = DataDirectory(self.settings, self.disk, Databases(lambda _: engine))
        self.directory.lock()
        self.paths, self.identity = self.directory.paths, Identity(1, 0xC)
        self.log = LogWriter.create(
            self.disk, self.paths.wal, self.identity.metadata, segment_bytes=4096
        )
        indexes = range(len(voters) + 1, LAST_INDEX + 1)
        empty = [Entry(EntryType.NORMAL, LAST_TERM, index, b"") for index in indexes]
        self.append(first_entries(map(member, voters)) + empty, commit)

    def append(
        self, entries: Sequence[Entry], commit: int, snapshot: SnapshotRecord | None = None
    ) -> None:
        self.hard_state = HardState(LAST_TERM, 1, commit)
        self.log.append(entries, self.hard_state, snapshot)
        self.log.write()
        self.log.sync()

    def record_end(self, end: LogEnd) -> None:
        write_end(self.disk, self.paths.log_end, self.identity.metadata, end)

    def situation(self) -> Situation:
        facts = inspect(self.directory, self.settings)
        state = classify(facts, self.settings)
        return Situation(self.settings, self.directory, facts, state, random.Random(1), NullLog())

    def state(self) -> DiskState:
        return self.situation().state
