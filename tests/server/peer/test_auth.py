"""Authentication in a cluster: every member identifies users and checks permissions alike."""

import pytest
import trio

from tests.server.api.authentic import PASSWORDS, auth, done, enable, log_in, with_token
from tests.server.node.caller import Caller
from tests.server.peer.cluster import three_members
from trioetcd.actors.snapshot.actor import Retention
from trioetcd.wire.errors import InvalidAuthToken, PermissionDenied, UserEmpty

CHEAP = 4  # cost of passwords


@pytest.mark.slow
async def test_a_token_from_a_follower_is_valid_at_every_member(autojump_clock):
    async with three_members(bcrypt_cost=CHEAP) as cluster:
        leader = await cluster.leader()
        await enable(leader.caller)
        await cluster.settled()
        followers = [one for one in cluster.running if one is not leader]
        alice = await log_in(followers[0].node, "alice")
        token = alice.metadata["token"][0].decode()
        for member in cluster.running:
            caller = with_token(member.node, token)
            assert not isinstance(await caller.put(b"a"), str)
            assert await caller.put(b"z") == PermissionDenied.text
            assert (await caller.get(b"a")).count == 1
            assert await Caller(member.node).get(b"a") == UserEmpty.text


@pytest.mark.slow
async def test_a_follower_refuses_a_token_of_an_entry_that_does_not_exist(autojump_clock):
    """`test_permissions.py` has the follower that has to wait for the entry."""
    async with three_members(bcrypt_cost=CHEAP) as cluster:
        leader = await cluster.leader()
        await enable(leader.caller)
        await cluster.settled()
        follower = next(one for one in cluster.running if one is not leader)
        token = f"abcdefghijklmnop.{follower.node.parts.rows.applied_index + 2}"
        with trio.fail_after(0.5):
            assert await with_token(follower.node, token).put(b"a") == InvalidAuthToken.text


@pytest.mark.slow
async def test_all_members_check_permissions_with_the_same_result(autojump_clock):
    async with three_members(bcrypt_cost=CHEAP) as cluster:
        leader = await cluster.leader()
        await enable(leader.caller)
        callers = [await log_in(one.node, "root") for one in cluster.running]
        for number, caller in enumerate(callers * 4):
            await done(caller, "RoleAdd", name=f"role{number}")
            await done(caller, "UserGrantRole", user="bob", role=f"role{number}")
            assert await auth(caller, "RoleAdd", name="r") == "etcdserver: role name already exists"
        await cluster.settled()
        stores = [one.node.parts.auth for one in cluster.running]
        assert len({store.revision for store in stores}) == 1
        assert stores[0].users == stores[1].users == stores[2].users
        assert stores[0].roles == stores[1].roles == stores[2].roles


@pytest.mark.slow
async def test_a_member_that_joins_by_a_snapshot_has_the_users(autojump_clock):
    retention = Retention(snapshot_count=20, catchup_entries=5)
    async with three_members(bcrypt_cost=CHEAP, retention=retention) as cluster:
        leader = await cluster.leader()
        behind = next(one for one in cluster.running if one is not leader)
        await behind.kill()
        leader = await cluster.leader()
        await enable(leader.caller)
        root = await log_in(leader.node, "root")
        for number in range(60):
            await root.put(b"a%d" % number)
        await behind.start()
        await cluster.settled()
        assert behind.node.parts.auth.enabled
        assert behind.node.parts.auth.users == leader.node.parts.auth.users
        alice = await log_in(behind.node, "alice", PASSWORDS["alice"])
        assert (await alice.get(b"a1")).count == 1
        assert await alice.put(b"z") == PermissionDenied.text
