"""Which entries a member of the first format does not survive."""

from __future__ import annotations

import pytest

from trioetcd.actors.apply.operation import header_field, make_long_names, tag_of, wrap
from trioetcd.actors.raft.types import Entry, EntryType
from trioetcd.wire.pb import etcdserverpb


def entry(kind: str, request) -> Entry:
    data = wrap(tag_of(kind), request.SerializeToString(), header_field(1 << 40))
    return Entry(EntryType.NORMAL, 1, 1, data)


@pytest.mark.parametrize(("length", "is_long"), [(1, False), (511, False), (512, True)])
def test_only_new_names_beyond_the_limit_count(length: int, is_long: bool):
    name = "n" * length
    user = etcdserverpb.AuthUserAddRequest(name=name, hashedPassword="x" * 600)
    assert make_long_names([entry("auth_user_add", user)]) is is_long
    role = etcdserverpb.AuthRoleAddRequest(name=name)
    assert make_long_names([entry("auth_role_add", role)]) is is_long
    put = etcdserverpb.PutRequest(key=name.encode(), value=bytes(1000))
    assert not make_long_names([entry("put", put), Entry(EntryType.NORMAL, 1, 1, bytes(1000))])
