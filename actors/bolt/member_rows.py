"""Conversion of a member's database between etcd and trioetcd, which keeps ids and membership.

`snapshot_contents.py` does the same for a new cluster, which does not keep the membership.  Pure.
Source: etcd server/storage/schema (membership.go, confstate.go, cindex.go).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from trioetcd.actors.backend.buckets import (
    CLUSTER,
    CONF_STATE,
    CONSISTENT_INDEX,
    MEMBERS,
    MEMBERS_REMOVED,
    META,
    STORAGE_VERSION,
    TERM,
)
from trioetcd.actors.backend.engine import Row, Snapshot
from trioetcd.actors.bolt.reader import BoltReader
from trioetcd.actors.bolt.snapshot_contents import buckets_of, rows_for_new_cluster
from trioetcd.actors.cluster.member import conf_state_json, format_id
from trioetcd.actors.cluster.membership import DOWNGRADE_KEY, VERSION_KEY
from trioetcd.actors.cluster.v2_store import V2Store
from trioetcd.actors.raft.types import SnapshotMetadata


def rows_of_member(
    reader: BoltReader, position: SnapshotMetadata, members: V2Store, downgrade: bytes = b""
) -> Iterator[tuple[str, list[Row]]]:
    """Yield all rows of the member's new database, for `trioetcd.actors.snapshot.rows.store_all`.

    `position` is the last log entry that the file includes, with raft's configuration at that
    entry. The membership comes from `members`, because before 3.6 the file's own rows may lack
    names and client URLs.  `downgrade` is the file's row about a downgrade under way.

    Raises:
        BoltCorrupt: the file is broken, or a row is not what etcd writes into its bucket.
    """
    yield from rows_for_new_cluster(reader)
    yield (
        MEMBERS,
        [(format_id(member.id).encode(), member.to_json()) for member in members.members],
    )
    yield MEMBERS_REMOVED, [(format_id(id).encode(), b"removed") for id in members.removed]
    if members.version:
        yield CLUSTER, [(VERSION_KEY, members.version.encode())]
    if downgrade:
        yield CLUSTER, [(DOWNGRADE_KEY, downgrade)]
    yield (
        META,
        [
            (CONSISTENT_INDEX, position.index.to_bytes(8, "big")),
            (TERM, position.term.to_bytes(8, "big")),
            (CONF_STATE, conf_state_json(position.conf_state)),
        ],
    )


def buckets_for_etcd(
    snapshot: Snapshot, cluster_version: str = ""
) -> Iterator[tuple[bytes, Iterable[Row]]]:
    """Yield the buckets of a bbolt file that etcd 3.4 and later can start from.

    `cluster_version` replaces the stored one.  The storage version is left out: 3.5 refuses a file
    that has one, and 3.6 adds it.
    """
    for name, rows in buckets_of(snapshot, ""):
        if name == META.encode():
            rows = [row for row in rows if row[0] != STORAGE_VERSION]
        elif name == CLUSTER.encode() and cluster_version:
            rows = sorted((dict(rows) | {VERSION_KEY: cluster_version.encode()}).items())
        yield name, rows
