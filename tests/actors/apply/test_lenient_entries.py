"""Entries that only members of etcd write have their effect, and end no member."""

import pytest

from tests.wire.pb.nesting import DEEP, field, nested
from trioetcd.actors.apply.operation import header_field, tag_of, wrap
from trioetcd.server.storage.state import ReplicatedState
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.pb import etcdserverpb as pb
from trioetcd.wire.pb.varint import encode


def apply(state: ReplicatedState, name: str, payload: bytes, user: bytes = b"") -> None:
    revision = b"\x18" + encode(state.auth.revision)
    header = field(100, b"\x08\x07" + field(2, user) + revision) if user else header_field(7)
    result = state.applier.apply(wrap(tag_of(name), payload, header), 5)
    assert not isinstance(result, EtcdError), result


def test_a_deep_transaction_puts_its_key(state: ReplicatedState):
    apply(state, "txn", nested(DEEP))
    assert state.store.revision == 2


@pytest.mark.slow
def test_names_that_are_no_utf8_may_be_used_like_others(state: ReplicatedState):
    apply(state, "auth_user_add", field(1, b"a\xff") + field(2, b"p\xfe"))
    apply(state, "auth_role_add", field(1, b"r\xff"))
    apply(state, "auth_user_grant_role", field(1, b"a\xff") + field(2, b"r\xff"))
    assert state.auth.roles_of(r"a\xff") == [r"r\xff"]
    permission = field(2, b"\x08\x01" + field(2, b"k"))
    apply(state, "auth_role_grant_permission", field(1, b"r\xff") + permission)
    apply(state, "auth_user_add", pb.AuthUserAddRequest(name="root").SerializeToString())
    apply(state, "auth_role_add", pb.AuthRoleAddRequest(name="root").SerializeToString())
    grant = pb.AuthUserGrantRoleRequest(user="root", role="root")
    apply(state, "auth_user_grant_role", grant.SerializeToString())
    apply(state, "auth_enable", b"")
    apply(state, "put", field(1, b"k"), user=b"a\xff")
    apply(state, "auth_user_delete", field(1, b"a\xff"), user=b"root")
    assert list(state.auth.users) == ["root"]
