"""Computes the hash of a stopped member's keys, or of those in a snapshot file, as HashKV does."""

from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.engine import Engine, MemoryEngine
from trioetcd.actors.bolt.reader import ByteSource
from trioetcd.actors.bolt.snapshot_contents import rows_for_new_cluster
from trioetcd.actors.bolt.snapshot_file import open_database
from trioetcd.actors.lease.table import LeaseTable
from trioetcd.actors.mvcc.hash import KVHash
from trioetcd.actors.mvcc.store import Store

MIN_TTL = 1  # a store that is only read grants no leases


def load_snapshot(source: ByteSource) -> Engine:
    """The rows of a snapshot file, in memory.  Raises BoltCorrupt or OSError."""
    engine = MemoryEngine()
    engine.begin()
    for bucket, rows in rows_for_new_cluster(open_database(source)):
        engine.append(bucket, rows)
    engine.commit()
    return engine


def hash_keys(engine: Engine, revision: int) -> KVHash:
    """The finished hash up to a revision; 0 means the latest.

    Raises:
        EtcdError: the revision is compacted, or in the future.
    """
    rows = Backend(engine)
    store = Store(rows, LeaseTable(rows, min_ttl=MIN_TTL))
    store.restore()
    found = KVHash(store, revision)
    while found.step():
        pass
    return found
