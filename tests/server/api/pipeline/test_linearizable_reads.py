"""A linearizable read waits for a read index that was requested after the read arrived."""

from functools import partial
from itertools import permutations

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.seams import open_cluster, open_node
from tests.server.node.caller import Caller
from trioetcd.actors.kernel import Reply
from trioetcd.actors.raft.reads import ReadIndexes
from trioetcd.server.api.pipeline.reads import OPEN_ATTEMPTS, POLL_SECONDS, RETRY_SECONDS
from trioetcd.server.node.running_node import RunningNode
from trioetcd.wire.errors import NoLeader
from trioetcd.wire.pb import etcdserverpb as pb


@pytest.fixture
def requests(monkeypatch: pytest.MonkeyPatch) -> list[Reply[int]]:
    """The requests for a read index that reach raft.  The test answers them."""
    received: list[Reply[int]] = []
    monkeypatch.setattr(ReadIndexes, "ask", lambda _, readers, now: received.extend(readers))
    return received


async def begin_read(node: RunningNode) -> Reply[None]:
    read: Reply[None] = Reply()
    node.parts.reads.ask(read)
    await wait_all_tasks_blocked()
    return read


async def test_a_read_is_not_served_by_a_request_from_before_it(requests, autojump_clock):
    async with open_node() as node:
        first, second = await begin_read(node), await begin_read(node)
        for is_second_done in (False, True):
            requests.pop(0).answer(node.parts.rows.applied_index)
            await wait_all_tasks_blocked()
            assert (first.done, second.done) == (True, is_second_done)


@pytest.mark.parametrize("answered", range(OPEN_ATTEMPTS))
async def test_each_read_has_its_own_request_which_also_serves_the_earlier_reads(
    answered, requests, autojump_clock
):
    async with open_node() as node:
        reads = [await begin_read(node) for _ in range(OPEN_ATTEMPTS)]
        assert len(requests) == OPEN_ATTEMPTS
        requests[answered].answer(node.parts.rows.applied_index)
        await wait_all_tasks_blocked()
        assert [read.done for read in reads] == [at <= answered for at in range(OPEN_ATTEMPTS)]
        assert len(requests) == OPEN_ATTEMPTS


async def test_reads_beyond_the_open_requests_share_the_next_one(requests, autojump_clock):
    async with open_node() as node:
        reads = [await begin_read(node) for _ in range(3 * OPEN_ATTEMPTS)]
        assert len(requests) == OPEN_ATTEMPTS
        for answered, done in ((0, 1), (-1, len(reads))):
            requests[answered].answer(node.parts.rows.applied_index)
            await wait_all_tasks_blocked()
            assert (len(requests), sum(read.done for read in reads)) == (OPEN_ATTEMPTS + 1, done)


@pytest.mark.parametrize("count", [1, 2 * OPEN_ATTEMPTS])
async def test_lost_requests_are_repeated_and_leave_no_limit_behind(
    count, requests, autojump_clock
):
    async with open_node() as node:
        reads = [await begin_read(node) for _ in range(count)]
        requests.clear()
        await trio.sleep(1.5 * RETRY_SECONDS)
        [retry] = requests
        retry.answer(node.parts.rows.applied_index)
        await wait_all_tasks_blocked()
        assert all(read.done for read in reads)
        requests.clear()
        for _ in range(OPEN_ATTEMPTS):
            await begin_read(node)
        assert len(requests) == OPEN_ATTEMPTS


async def test_without_a_leader_all_reads_share_one_request_after_a_pause(requests, autojump_clock):
    async with open_node() as node:
        reads = [await begin_read(node) for _ in range(3)]
        while requests:
            requests.pop(0).refuse(NoLeader())
        await wait_all_tasks_blocked()
        reads.append(await begin_read(node))
        assert not requests
        await trio.sleep(1.5 * POLL_SECONDS)
        [request] = requests
        request.answer(node.parts.rows.applied_index)
        await wait_all_tasks_blocked()
        assert all(read.done for read in reads)


@pytest.mark.parametrize("is_refusal_first", [True, False])
@pytest.mark.parametrize(("answered", "refused"), list(permutations(range(3), 2)))
async def test_a_refused_request_leaves_its_reads_to_no_earlier_request(
    answered, refused, is_refusal_first, requests, autojump_clock
):
    async with open_node() as node:
        reads = [await begin_read(node) for _ in range(3)]
        responses = [
            partial(requests[refused].refuse, NoLeader()),
            partial(requests[answered].answer, node.parts.rows.applied_index),
        ]
        for respond in responses if is_refusal_first else reversed(responses):
            respond()
            await wait_all_tasks_blocked()
            reads.append(await begin_read(node))
        assert [read.done for read in reads] == [at <= answered for at in range(5)]


async def test_a_read_waits_until_its_index_is_applied(requests, autojump_clock):
    async with open_node() as node:
        await trio.sleep(0.1)
        read = await begin_read(node)
        requests.pop().answer(node.parts.rows.applied_index + 2)
        for is_done in (False, True):
            await Caller(node).put(b"a")
            await wait_all_tasks_blocked()
            assert read.done == is_done


@pytest.mark.slow
async def test_a_partitioned_member_answers_only_serializable_reads(autojump_clock):
    async def answered_reads(caller: Caller, *, serializable: bool) -> list[bool]:
        key = pb.RangeRequest(key=b"a", serializable=serializable)
        stale = pb.RangeRequest(key=b"a", serializable=True)
        txn = pb.TxnRequest(success=[{"request_range": key}, {"request_range": stale}])
        answered = []
        for read in (
            lambda: caller.get(b"a", serializable=serializable),
            lambda: caller.get(b"a", b"b", serializable=serializable),
            lambda: caller.call("/etcdserverpb.KV/Txn", txn, pb.TxnResponse),
            lambda: caller.stream("/etcdserverpb.KV/RangeStream", key),
        ):
            with trio.move_on_after(0.05) as waiting:
                assert not isinstance(await read(), str)
            answered.append(not waiting.cancelled_caught)
        return answered

    with trio.fail_after(15):
        async with open_cluster(2) as cluster:
            cluster.partition(await cluster.wait_leader())
            for caller in map(Caller, cluster):
                assert await answered_reads(caller, serializable=True) == [True] * 4
                assert await answered_reads(caller, serializable=False) == [False] * 4
