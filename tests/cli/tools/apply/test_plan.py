"""The order of a plan's steps, and its digest."""

from itertools import product

import pytest

from trioetcd.actors.auth.permissions import with_permission, without_permission
from trioetcd.cli.tools.apply.desired import Desired, File, Limits, read_desired
from trioetcd.cli.tools.apply.plan import Present, SetMembership, SetQuota, is_prunable, make_plan
from trioetcd.client import KeyValue
from trioetcd.client.auth import Permission
from trioetcd.wire.pb import authpb

Type = authpb.Permission.Type
ACCESSES = (None, "read", "write", "readwrite")


def read(contents: bytes) -> Desired:
    return read_desired([File("file", contents)])


def stored(key: bytes, value: bytes = b"", revision: int = 2) -> KeyValue:
    return KeyValue(key, value, revision, revision, 1, 0)


def changed(role: authpb.Role, span, access) -> authpb.Role:
    """The role after a server has granted or revoked a permission."""
    if access is None:
        return without_permission(role, *span)
    given = authpb.Permission(permType=Type.Value(access.upper()), key=span[0], range_end=span[1])
    return with_permission(role, given)


def permissions(role: authpb.Role) -> list[Permission]:
    return [
        Permission(Type.Name(one.permType).lower(), one.key, one.range_end)
        for one in role.keyPermission
    ]


def rights(role: authpb.Role) -> set[tuple[bytes, bytes, str]]:
    pairs = product(permissions(role), ("read", "write"))
    return {(one.key, one.range_end, word) for one, word in pairs if word in one.access}


@pytest.mark.parametrize("other", [(b"b", b""), (b"a", b"")], ids=["apart", "same first key"])
def test_any_role_becomes_any_other_and_gains_before_it_loses(other):
    spans = [other, (b"a", b"b")]
    for accesses in product(ACCESSES, repeat=4):
        role, goal = authpb.Role(), authpb.Role()
        for span, old, new in zip(spans, accesses[:2], accesses[2:], strict=True):
            role, goal = changed(role, span, old), changed(goal, span, new)
        wanted = {(one.key, one.range_end): one.access for one in permissions(goal)}
        desired = Desired(roles={"r": wanted})
        plan = make_plan(desired, Present(roles={"r": permissions(role)}))
        before = rights(role)
        for step in plan.granting:
            role = changed(role, step.span, step.access)
            assert before <= rights(role)
        assert rights(role) == before | rights(goal)
        for step in plan.revoking:
            role = changed(role, step.span, step.access)
            assert other[0] == b"a" or rights(goal) <= rights(role)
        assert rights(role) == rights(goal)
        again = make_plan(desired, Present(roles={"r": permissions(role)}))
        assert (again.others, again.granting, again.revoking) == ([], [], [])


def test_a_user_gains_roles_first_and_keeps_root():
    present = Present(role_names={"old", "new"}, users={"u": ["old", "root"]})
    plan = make_plan(read(b"users: {u: [new]}"), present)
    assert plan.granting == [SetMembership("u", "new", True)]
    assert plan.revoking == [SetMembership("u", "old", False)]


def test_limits_are_raised_before_the_keys_change_and_lowered_afterwards():
    desired = read(b"quotas: {a: {bytes: 9, keys: 1}, gone: {}, new: {keys: 1}, none: {}}")
    plan = make_plan(desired, Present(quotas={b"a": Limits(5, 5), b"gone": Limits(1)}))
    assert plan.before_keys == [SetQuota(b"a", Limits(9, 5)), SetQuota(b"gone", Limits())]
    assert plan.revoking == [SetQuota(b"a", Limits(9, 1)), SetQuota(b"new", Limits(None, 1))]


def test_the_digest_depends_on_the_changes_alone():
    def digest(text: str, *keys: KeyValue) -> str:
        desired = read(f"prefix: ''\n{text}".encode())
        return make_plan(desired, Present({kv.key: kv for kv in keys})).digest()

    assert digest("keys: {a: 1, b: 2}", stored(b"a")) == digest(
        "keys: {c: '', b: '2', a: 1} # c exists", stored(b"a", revision=9), stored(b"c")
    )
    long = "x" * 200
    different = [
        *(digest(f"keys: {{a: {long}{end}}}") for end in "12"),
        *(digest("keys: {a: 1}", *old) for old in ([], [stored(b"a")], [stored(b"a", b"0")])),
        *(digest(f"roles: {{r: [{{key: a, access: {one}}}]}}") for one in ("read", "write")),
        *map(digest, ["users: {u: []}", "users: {u: [root]}", "quotas: {a: {keys: 1}}", ""]),
    ]
    assert len(set(different)) == len(different)


@pytest.mark.parametrize(
    "key", [b"p/last", b"p/running", b"p/meta/times", b"p/08080", b"p/dead/x", b"p/a__b", b"p/17"]
)
def test_keys_that_only_resemble_those_of_recipes_are_pruned(key):
    assert is_prunable(stored(key, b'{"due": 5}'))
