"""What changes about users and roles is one line in the log of every member."""

from tests.seams import open_node
from tests.server.node.caller import Caller
from tests.wire.ports import LinesLog
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.wire.pb import etcdserverpb

STEPS = (
    ("UserAdd", {"name": "root", "password": "p"}, "added a user", {"user_name": "root"}),
    ("RoleAdd", {"name": "root"}, "created a role", {"role_name": "root"}),
    (
        "UserGrantRole",
        {"user": "root", "role": "root"},
        "granted a role to a user",
        {"user_name": "root", "user_roles": ["root"], "added_role_name": "root"},
    ),
    ("RoleAdd", {"name": "r"}, "created a role", {"role_name": "r"}),
    (
        "RoleGrantPermission",
        {"name": "r", "perm": {"permType": 1, "key": b"a", "range_end": b"c"}},
        "granted/updated a permission to a user",
        {"user_name": "r", "permission_name": "WRITE", "key": "a", "range_end": "c"},
    ),
    (
        "UserGrantRole",
        {"user": "root", "role": "r"},
        "granted a role to a user",
        {"user_name": "root", "user_roles": ["r", "root"], "added_role_name": "r"},
    ),
    (
        "UserRevokeRole",
        {"name": "root", "role": "r"},
        "revoked a role from a user",
        {
            "user_name": "root",
            "old_user_roles": ["r", "root"],
            "new_user_roles": ["root"],
            "revoked_role_name": "r",
        },
    ),
    (
        "RoleRevokePermission",
        {"role": "r", "key": b"a", "range_end": b"c"},
        "revoked a permission on range",
        {"role_name": "r", "key": "a", "range_end": "c"},
    ),
    ("RoleDelete", {"role": "r"}, "deleted a role", {"role_name": "r"}),
    (
        "UserChangePassword",
        {"name": "root", "password": "q"},
        "changed a password of a user",
        {"user_name": "root", "user_roles": ["root"]},
    ),
    ("UserAdd", {"name": "u", "password": "p"}, "added a user", {"user_name": "u"}),
    ("UserDelete", {"name": "u"}, "deleted a user", {"user_name": "u", "user_roles": []}),
    ("AuthEnable", {}, "enabled authentication", {}),
)


async def test_every_change_is_one_line():
    log = LinesLog()
    async with open_node(NodeSettings(bcrypt_cost=4), log=log) as node:
        caller = Caller(node)
        for name, fields, words, shown in STEPS:
            log.lines.clear()
            kind = name if name.startswith("Auth") else f"Auth{name}"
            request = getattr(etcdserverpb, f"{kind}Request")(**fields)
            response = getattr(etcdserverpb, f"{kind}Response")
            answer = await caller.call(f"/etcdserverpb.Auth/{name}", request, response)
            assert not isinstance(answer, str), answer
            assert [line[1:] for line in log.lines] == [(words, shown)]


async def test_a_change_reads_no_other_user():
    class Users(dict):
        def __iter__(self):
            raise AssertionError("all users are read")

        items = values = keys = __iter__

    log = LinesLog()
    async with open_node(NodeSettings(bcrypt_cost=4), log=log) as node, node.client() as client:
        store = node.parts.auth
        store.users = Users()
        await client.auth.add_user("u", "p")
        for role in "ab":
            await client.auth.add_role(role)
            await client.auth.grant_role("u", role)
        await client.auth.delete_role("a")
        await client.auth.delete_user("u")
        assert log.lines[-1][1:] == ("deleted a user", {"user_name": "u", "user_roles": ["b"]})
