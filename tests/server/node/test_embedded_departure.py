"""How an embedded member ends: removed by another, or by `leave`."""

import logging

import pytest
import trio

from tests.server.node.application import application, leave, stop
from trioetcd import NodeStopped, StartError, errors


@pytest.mark.slow
async def test_the_block_of_a_removed_member_ends_and_it_does_not_start_again(autojump_clock):
    async with application() as app:
        await trio.sleep(6)
        async with app.nodes["a"].client() as client:
            await client.cluster.remove(app.nodes["c"].member_id)
        await trio.sleep(5)
        assert type(app.ends["c"]) is NodeStopped
        assert "permanently removed" in str(app.ends["c"])
        app.start("c")
        await trio.sleep(10)
        assert type(app.ends["c"]) is StartError
        assert "permanently removed" in str(app.ends["c"])
        assert "delete its data directory" in str(app.ends["c"])


@pytest.mark.slow
@pytest.mark.parametrize("size", [2, 3])
@pytest.mark.parametrize("leads", [False, True])
async def test_a_removed_member_ends_within_a_second(size: int, leads: bool, autojump_clock):
    async with application("abc"[:size]) as app:
        await trio.sleep(6)
        other = min(set(app.nodes) - {app.leader})
        leaving, staying = (app.leader, other) if leads else (other, app.leader)
        async with app.nodes[staying].client() as client:
            await client.cluster.remove(app.nodes[leaving].member_id)
            await trio.sleep(1)
            assert type(app.ends.get(leaving)) is NodeStopped
            await client.put("a", "1")


@pytest.mark.slow
@pytest.mark.parametrize("size", [2, 3])
@pytest.mark.parametrize("asks_leader", [False, True])
async def test_a_removed_leader_hands_over_first(size: int, asks_leader: bool, autojump_clock):
    """Once it is removed, the others may refuse the message that would start an election."""
    async with application("abcde"[:size]) as app:
        await trio.sleep(6)
        old, other = app.nodes[app.leader], app.nodes[min(set(app.nodes) - {app.leader})]
        term = other.parts.raft.status.term
        async with (old if asks_leader else other).client() as client, trio.open_nursery() as tasks:
            began = trio.current_time()
            tasks.start_soon(client.cluster.remove, old.member_id)
            await old.parts.removed.wait()
            assert other.parts.raft.status.term == term + 1
        async with other.client() as client:
            await client.put("a", "1")
        assert trio.current_time() - began < 0.5


@pytest.mark.slow
async def test_a_removed_leader_does_not_hand_over_to_a_member_that_is_down(autojump_clock):
    async with application("abcd") as app:
        await trio.sleep(6)
        old = app.nodes[app.leader]
        await app.stop(min(set(app.nodes) - {app.leader}, key=lambda one: app.nodes[one].member_id))
        async with old.client() as client:
            with trio.fail_after(0.5):
                await client.cluster.remove(old.member_id)
        assert app.nodes[app.leader] is not old


@pytest.mark.slow
@pytest.mark.parametrize("size", [1, 3])
async def test_a_refused_removal_leaves_the_leadership_where_it_is(size: int, autojump_clock):
    async with application("abc"[:size]) as app:
        await trio.sleep(6)
        await app.stop(*sorted(set(app.nodes) - {app.leader})[:1])
        leader = app.nodes[app.leader]
        term = leader.parts.raft.status.term
        async with leader.client() as client:
            with pytest.raises((errors.UnhealthyCluster, errors.NotEnoughStartedMembers)):
                await client.cluster.remove(leader.member_id)
        await trio.sleep(1)
        assert leader.parts.raft.status.leading_term == term


@pytest.mark.slow
async def test_a_call_that_fails_for_the_removal_is_reported_as_the_removal(autojump_clock):
    async def write(node):
        async with node.client() as client:
            while True:
                await client.put("a", "1")
                await trio.sleep(0.1)

    async with application() as app:
        await trio.sleep(6)
        app.end("c", write)
        async with app.nodes["a"].client() as client:
            await client.cluster.remove(app.nodes["c"].member_id)
        await trio.sleep(5)
        assert type(app.ends["c"]) is NodeStopped


@pytest.mark.slow
async def test_a_member_that_stays_away_is_a_warning(autojump_clock, caplog):
    async with application() as app:
        await app.stop("c")
        await trio.sleep(90)
    assert "has been unreachable" in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize("size", [2, 3])
async def test_starts_stops_and_departures_log_no_warning(size, autojump_clock, caplog):
    caplog.set_level(logging.WARNING)
    async with application("abc"[:size]) as app:
        await app.stop("b")
        await trio.sleep(3)
        await app.serve("b")
        await trio.sleep(3)
        leader = app.leader
        term = app.nodes[leader].parts.raft.status.term
        app.end(leader, leave)
        await trio.sleep(15)
        assert app.ends[leader] is None
        assert await app.names() == sorted(set("abc"[:size]) - {leader})
        assert app.nodes[app.leader].parts.raft.status.term == term + 1
    assert caplog.text == ""


@pytest.mark.slow
async def test_a_block_that_continues_after_leaving_is_ended(autojump_clock):
    async def linger(node):
        await node.leave()
        await node.leave()
        await trio.sleep_forever()

    async with application() as app:
        app.end("a", linger)
        await trio.sleep(15)
        assert repr(app.ends["a"]) == "NodeStopped('the member has left the cluster')"


@pytest.mark.slow
@pytest.mark.parametrize("names", ["ab", "abc"])
@pytest.mark.parametrize("pause", [0, 0.05, 0.1])
async def test_of_members_that_all_leave_the_last_one_stays(names, pause, autojump_clock):
    async def try_to_leave(node):
        try:
            await node.leave()
        except RuntimeError:
            await trio.sleep_forever()

    async with application(names) as app:
        await trio.sleep(6)
        for name in names:
            app.end(name, try_to_leave)
            await trio.sleep(pause)
        await trio.sleep(30)
        assert list(app.ends.values()) == [None] * (len(names) - 1)
        assert await app.names() == list(app.nodes)


@pytest.mark.slow
async def test_a_member_that_the_majority_needs_does_not_leave(autojump_clock):
    async with application() as app:
        app.end("c", stop)
        await trio.sleep(5)
        app.end("a", leave)
        await trio.sleep(30)
        assert type(app.ends["a"]) is errors.UnhealthyCluster
        app.start("a")
        await trio.sleep(10)
        assert await app.names() == ["a", "b", "c"]


@pytest.mark.slow
async def test_a_refused_departure_names_the_missing_members(autojump_clock):
    async with application() as app:
        await app.stop("c")
        app.end("a", leave)
        await trio.sleep(30)
        assert "not reach c" in str(app.ends["a"])


@pytest.mark.slow
async def test_the_last_founder_does_not_leave(autojump_clock):
    async with application("ab", started="abcd") as app:
        await app.stop("b", last=leave)
        app.end("a", leave)
        await trio.sleep(30)
        assert type(app.ends["a"]) is RuntimeError
        assert "a list of founders" in str(app.ends["a"])
        assert await app.names() == ["a", "c", "d"]


@pytest.mark.slow
@pytest.mark.parametrize("pause", [0, 0.05])
async def test_of_founders_that_leave_together_one_stays(pause, autojump_clock):
    async with application("ab", started="abcde") as app:
        await trio.sleep(6)
        async with app.nodes[app.leader].client() as client:
            await client.maintenance.move_leader(app.nodes["e"].member_id)
        for name in "ab":
            app.end(name, leave)
            await trio.sleep(pause)
        await trio.sleep(10)
        assert {type(end) for end in app.ends.values()} == {type(None), RuntimeError}
        assert len(await app.names()) == 4


@pytest.mark.slow
async def test_the_last_founder_is_not_told_to_just_delete_its_data(autojump_clock, caplog):
    async with application("a", started="abc") as app:
        await trio.sleep(6)
        async with app.nodes["b"].client() as client:
            await client.cluster.remove(app.nodes["a"].member_id)
        await trio.sleep(10)
        assert "second cluster" in str(app.ends["a"])
        app.start("a")
        await trio.sleep(10)
        assert "second cluster" in str(app.ends["a"])


@pytest.mark.slow
async def test_the_first_join_to_an_idle_member_logs_no_warning(autojump_clock, caplog):
    caplog.set_level(logging.WARNING)
    async with application("a") as app:
        await trio.sleep(30)
        await app.serve("b")
    assert caplog.text == ""
