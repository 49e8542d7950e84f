"""Key permissions: every shape of request against every kind of key range.

A request takes one of several paths through a member, depending on its options and on the other
operations of its transaction, and each path has a permission check of its own.
`test_auth_table.py` tests which users may call each method at all.
"""

from collections.abc import Callable
from typing import NamedTuple

import pytest
from google.protobuf.message import Message

from tests.seams import open_node
from tests.server.api.authentic import READ, READWRITE, WRITE, done, grant, log_in
from tests.server.api.services.permission_outcomes import ALLOWED, DENIED, LEASE, outcome
from tests.server.node.caller import Caller
from trioetcd.actors.kernel import InlineExecutor
from trioetcd.actors.mvcc.step_limits import SLICE_OPERATIONS
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.wire.pb import etcdserverpb as pb

# -- Users and key ranges

# Each user has this type of permission for GRANTED only, and the other type, if any, for all keys.
USERS = {"limited reads": READ, "limited writes": WRITE, "both limited": READWRITE}
GRANTED = [(b"b", b""), (b"d", b"f"), (b"f", b"h"), (b"j", b"l"), (b"x", b"\0")]
PUBLIC = b"p"  # every user may read and write this key


class Keys(NamedTuple):
    key: bytes
    range_end: bytes
    is_granted: bool


RANGES = {
    "granted key": Keys(b"b", b"", True),
    "key before all grants": Keys(b"a", b"", False),
    "successor of a granted key": Keys(b"b\0", b"", False),
    "first key of a grant": Keys(b"j", b"", True),
    "key at the end of a grant": Keys(b"l", b"", False),
    "key in an open grant": Keys(b"z", b"", True),
    "range of only a granted key": Keys(b"b", b"b\0", True),
    "granted key as a prefix": Keys(b"b", b"c", False),
    "whole grant": Keys(b"j", b"l", True),
    "prefix within a grant": Keys(b"j/", b"j0", True),
    "range that begins before a grant": Keys(b"i", b"k", False),
    "range that ends after a grant": Keys(b"k", b"l\0", False),
    "range over adjacent grants": Keys(b"e", b"g", True),
    "range over a gap between grants": Keys(b"g", b"k", False),
    "range between grants": Keys(b"h", b"j", False),
    "open range from a bounded grant": Keys(b"j", b"\0", False),
    "open range in an open grant": Keys(b"y", b"\0", True),
    "all keys": Keys(b"\0", b"\0", False),
    "reversed range from a granted key": Keys(b"k", b"a", True),
    "reversed range from another key": Keys(b"m", b"k", False),
}

# -- Shapes of requests


class Shape(NamedTuple):
    needs: int  # the type of permission
    build: Callable[..., Message]  # takes `key`, and `range_end` if there is one
    takes_ranges: bool = True

    def within(self, wrap: Callable[[Message], Message]) -> Shape:
        return self._replace(build=lambda **keys: wrap(self.build(**keys)))


def shape_of(needs: int, message: type[Message], **options: object) -> Shape:
    takes_ranges = "range_end" in message.DESCRIPTOR.fields_by_name
    return Shape(needs, lambda **keys: message(**keys, **options), takes_ranges)


def operations(*requests: Message) -> list[pb.RequestOp]:
    fields = {field.message_type: field.name for field in pb.RequestOp.DESCRIPTOR.fields}
    return [pb.RequestOp(**{fields[request.DESCRIPTOR]: request}) for request in requests]


def then(*requests: Message) -> pb.TxnRequest:
    return pb.TxnRequest(success=operations(*requests))


def otherwise(*requests: Message) -> pb.TxnRequest:
    return pb.TxnRequest(failure=operations(*requests))


GET_PUBLIC, PUT_PUBLIC = pb.RangeRequest(key=PUBLIC), pb.PutRequest(key=PUBLIC)
PUBLIC_RANGE = pb.Compare(key=PUBLIC, range_end=PUBLIC + b"\0")  # its transaction is not flat

OPERATIONS = {
    "get": shape_of(READ, pb.RangeRequest),
    "serializable get": shape_of(READ, pb.RangeRequest, serializable=True),
    "count": shape_of(READ, pb.RangeRequest, count_only=True),
    "put": shape_of(WRITE, pb.PutRequest),
    "put with prev_kv": shape_of(READWRITE, pb.PutRequest, prev_kv=True),
    "delete": shape_of(WRITE, pb.DeleteRangeRequest),
    "delete with prev_kv": shape_of(READWRITE, pb.DeleteRangeRequest, prev_kv=True),
}
POSITIONS = {
    "in the branch that runs": then,
    "in the other branch": otherwise,
    "after a permitted get": lambda one: then(GET_PUBLIC, one),
    "opposite a put": lambda one: pb.TxnRequest(
        success=operations(one), failure=operations(PUT_PUBLIC)
    ),
    "after a range comparison": lambda one: pb.TxnRequest(
        compare=[PUBLIC_RANGE], failure=operations(one)
    ),
    "nested": lambda one: then(otherwise(GET_PUBLIC, one)),
}
COMPARISONS = {
    "alone": lambda one: pb.TxnRequest(compare=[one]),
    "after a range comparison": lambda one: pb.TxnRequest(compare=[PUBLIC_RANGE, one]),
    "before a put": lambda one: pb.TxnRequest(compare=[one], success=operations(PUT_PUBLIC)),
    "nested": lambda one: otherwise(pb.TxnRequest(compare=[one])),
}

# The first word of a name is the method.
SHAPES = {
    "Range": OPERATIONS["get"],
    "Range that is serializable": OPERATIONS["serializable get"],
    "Range that counts": OPERATIONS["count"],
    "Range of keys only": shape_of(READ, pb.RangeRequest, keys_only=True),
    "Range at a revision": shape_of(READ, pb.RangeRequest, revision=1),
    "Range with a filter": shape_of(READ, pb.RangeRequest, min_mod_revision=1),
    "RangeStream": OPERATIONS["get"],
    "Put": OPERATIONS["put"],
    "Put with prev_kv": OPERATIONS["put with prev_kv"],
    "DeleteRange": OPERATIONS["delete"],
    "DeleteRange with prev_kv": OPERATIONS["delete with prev_kv"],
    "Watch": shape_of(READ, pb.WatchCreateRequest).within(
        lambda one: pb.WatchRequest(create_request=one)
    ),
    "Txn that is validated in slices": OPERATIONS["get"].within(
        lambda one: otherwise(*[GET_PUBLIC] * SLICE_OPERATIONS, one)
    ),
    **{
        f"Txn with a {name} {position}": shape.within(wrap)
        for name, shape in OPERATIONS.items()
        for position, wrap in POSITIONS.items()
    },
    **{
        f"Txn with a comparison {position}": shape_of(READ, pb.Compare, version=0).within(wrap)
        for position, wrap in COMPARISONS.items()
    },
}

# These requests name a lease, and need a permission for every key that is attached to it.
ATTACH = pb.PutRequest(key=PUBLIC, lease=LEASE)
LEASE_SHAPES = {
    "LeaseRevoke": (WRITE, pb.LeaseRevokeRequest(ID=LEASE)),
    "LeaseKeepAlive": (WRITE, pb.LeaseKeepAliveRequest(ID=LEASE)),
    "LeaseTimeToLive": (READ, pb.LeaseTimeToLiveRequest(ID=LEASE, keys=True)),
    "LeaseLeases": (READ, pb.LeaseLeasesRequest()),
    "Put": (WRITE, ATTACH),
    "Txn with prev_kv": (WRITE, then(pb.PutRequest(key=PUBLIC, lease=LEASE, prev_kv=True))),
    **{f"Txn {position}": (WRITE, wrap(ATTACH)) for position, wrap in POSITIONS.items()},
}

# -- The table


@pytest.fixture
async def callers():
    """Root and each of USERS, logged in to a new member."""
    settings = NodeSettings(bcrypt_cost=4, max_txn_ops=2 * SLICE_OPERATIONS)
    async with open_node(settings, password_worker=InlineExecutor()) as node:
        admin = Caller(node)
        for name in ("root", *USERS):
            await done(admin, "UserAdd", name=name, password="secret")
            await done(admin, "RoleAdd", name=name)
            await done(admin, "UserGrantRole", user=name, role=name)
        for name, kind in USERS.items():
            await grant(admin, name, READWRITE, PUBLIC)
            for key, range_end in GRANTED:
                await grant(admin, name, kind, key, range_end)
        await grant(admin, "limited reads", WRITE, b"\0", b"\0")
        await grant(admin, "limited writes", READ, b"\0", b"\0")
        await done(admin, "AuthEnable")
        yield {name: await log_in(node, name, "secret") for name in ("root", *USERS)}


@pytest.mark.quick(8)
@pytest.mark.parametrize("name", SHAPES)
async def test_a_request_needs_a_permission_for_its_whole_range(callers, name: str, autojump_clock):
    shape = SHAPES[name]
    for kind, keys in RANGES.items():
        if keys.range_end and not shape.takes_ranges:
            continue
        end = {"range_end": keys.range_end} if keys.range_end else {}
        request = shape.build(key=keys.key, **end)
        for user in USERS:
            found = await outcome(callers[user], name, request)
            assert found == expected(user, shape.needs, keys), (user, kind)


@pytest.mark.quick(3)
@pytest.mark.parametrize("name", LEASE_SHAPES)
async def test_a_lease_needs_a_permission_for_each_of_its_keys(callers, name: str, autojump_clock):
    (needs, request), root = LEASE_SHAPES[name], callers["root"]
    for kind, keys in RANGES.items():
        if keys.range_end:
            continue
        for user in USERS:
            await outcome(root, "LeaseGrant", pb.LeaseGrantRequest(ID=LEASE, TTL=60))
            for key in (PUBLIC, keys.key):
                await root.put(key, lease=LEASE)
            found = await outcome(callers[user], name, request)
            assert found == expected(user, needs, keys), (user, kind)
            await outcome(root, "LeaseRevoke", pb.LeaseRevokeRequest(ID=LEASE))


def expected(user: str, needs: int, keys: Keys) -> str:
    is_unlimited = {needs, USERS[user]} == {READ, WRITE}
    return ALLOWED if keys.is_granted or is_unlimited else DENIED
