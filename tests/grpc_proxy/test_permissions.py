"""A watch through the proxy ends with its permission, and the watches of other users go on."""

import pytest
import trio

from tests.grpc_proxy.simulation import revisions
from tests.grpc_proxy.world import IDENTIFY, World, receive, run, simulated
from trioetcd.actors.watch.encoding import DENIED
from trioetcd.wire.errors import EtcdError, Status

pytestmark = pytest.mark.slow
USERS = {"alice": (b"a", b"b"), "bob": (b"a", b"b")}


@pytest.mark.parametrize(("lost", "kept"), [("alice", "bob"), ("bob", "alice")])
def test_only_the_watches_of_the_deleted_user_end(lost: str, kept: str):
    async def program(world: World) -> None:
        root = await world.enable_auth(**USERS)
        streams = {name: [] for name in USERS}
        for name in 2 * list(USERS):
            await trio.sleep(1)  # so that each login gives another token
            streams[name].append((await (await world.login(name)).watch(key=b"a"))[0])
        assert world.member_watchers == 2
        await root.call("Auth.UserDelete", name=lost)
        revision = (await (await world.login("root")).call("KV.Put", key=b"a")).header.revision
        for stream in streams[lost]:
            response = await receive(stream)
            assert (response.canceled, response.cancel_reason) == (True, DENIED)
            assert await revisions(stream, 1, 1) == []
        for stream in streams[kept]:
            assert await revisions(stream, 1, 1) == [revision]
        assert world.member_watchers == 1

    run(program, members=1)


@simulated(members=1)
async def test_a_watcher_that_catches_up_gets_no_later_change(world: World):
    root = await world.enable_auth(**USERS)
    for _ in range(12):
        await root.call("KV.Put", key=b"a", value=bytes(1 << 20))
    stream, _ = await (await world.login("alice")).watch(key=b"a", start_revision=1)
    await trio.sleep(1)
    assert world.member_watchers == 2  # the shared feed, and the catch-up
    await root.call("Auth.UserRevokeRole", name="alice", role="alice")
    later = (await (await world.login("root")).call("KV.Put", key=b"a")).header.revision
    while not (response := await receive(stream)).canceled:
        assert all(event.kv.mod_revision < later for event in response.events)
    assert response.cancel_reason == DENIED
    await trio.sleep(1)
    assert world.member_watchers == 0


@simulated(members=1)
async def test_anonymous_streams_end_when_authentication_is_enabled(world: World):
    stream, _ = await world.caller().watch(key=b"a")
    await (await world.enable_auth()).call("KV.Put", key=b"a")
    with pytest.raises(EtcdError) as ended:
        await receive(stream)
    assert ended.value.status is Status.UNAVAILABLE


@simulated(members=1)
async def test_users_share_a_watch_only_while_the_member_cannot_name_them(world: World):
    await world.enable_auth(**USERS)
    methods = world.nodes[0].registry.methods
    identify = methods.pop(IDENTIFY)  # as in etcd, which ends no watch
    streams = [(await (await world.login(name)).watch(key=b"a"))[0] for name in USERS]
    assert world.member_watchers == 1
    methods[IDENTIFY] = identify
    world.cluster._network.disconnect("proxy", world.current)
    for stream in streams:
        with pytest.raises(EtcdError) as ended:
            await receive(stream)
        assert ended.value.status is Status.UNAVAILABLE
