"""Which log entries and cluster versions a release of etcd gets."""

from typing import Any

import pytest

from trioetcd.actors.apply.operation import header_field, tag_of, wrap
from trioetcd.actors.backend.buckets import CLUSTER, MEMBERS
from trioetcd.actors.backend.engine import MemoryEngine
from trioetcd.actors.cluster.membership import VERSION_KEY
from trioetcd.actors.raft.types import Entry, EntryType
from trioetcd.server.offline.migration.conversion import target_version, unreadable
from trioetcd.server.offline.migration.errors import (
    CannotMove,
    MalformedVersion,
    NeedsDowngrade,
    UnsupportedVersion,
)
from trioetcd.wire.pb import etcdserverpb as pb
from trioetcd.wire.pb import membershippb


def test_entries_that_releases_cannot_apply():
    def entry(index: int, name: str, request: Any) -> Entry:
        data = wrap(tag_of(name), request.SerializeToString(), header_field(7))
        return Entry(EntryType.NORMAL, 1, index, data)

    entries = [
        Entry(EntryType.NORMAL, 1, 1, b""),
        entry(2, "put", pb.PutRequest(key=b"a")),
        entry(3, "auth_user_add", pb.AuthUserAddRequest(name="a", hashedPassword="x")),
        entry(4, "cluster_version_set", membershippb.ClusterVersionSetRequest(ver="3.6.0")),
        Entry(EntryType.CONF_CHANGE_V2, 1, 5, b""),
        Entry(EntryType.NORMAL, 1, 6, b"nonsense"),
    ]
    found = {
        version: [index for index, _ in unreadable(entries, version)]
        for version in ((3, 4, 0), (3, 5, 0), (3, 6, 0))
    }
    assert found == {(3, 4, 0): [3, 4, 5, 6], (3, 5, 0): [4, 5, 6], (3, 6, 0): [5, 6]}


@pytest.mark.parametrize(
    ("current", "asked", "members", "force", "outcome"),
    [
        ("3.5.0", "", 3, False, "3.5.0"),
        ("3.5.0", "3.6", 3, False, "3.5.0"),
        ("3.6.0", "3.5", 1, False, "3.5.0"),
        ("3.6.0", "3.5.1", 3, True, "3.5.0"),
        ("3.6.0", "3.5", 3, False, NeedsDowngrade),
        ("3.6.0", "3.7", 1, False, "3.6.0"),
        ("3.7.0", "3.7", 3, False, "3.7.0"),
        ("3.7.0", "3.8", 1, False, UnsupportedVersion),
        ("3.6.0", "new", 1, False, MalformedVersion),
        ("", "", 1, False, "3.4.0"),
    ],
)
def test_the_version_of_the_cluster(current, asked, members, force, outcome):
    engine = MemoryEngine()
    engine.begin()
    engine.write(CLUSTER, [(VERSION_KEY, current.encode())])
    engine.write(MEMBERS, [(f"{number}".encode(), b"{}") for number in range(members)])
    engine.commit()
    try:
        found = target_version(asked, engine, force=force)
    except CannotMove as error:
        found = type(error)
    assert found == outcome
