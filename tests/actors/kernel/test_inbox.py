"""Inbox and Reply: every call gets exactly one answer, whatever happens to the actor."""

import math
import random
from contextlib import asynccontextmanager
from dataclasses import dataclass

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from trioetcd.actors.kernel import ActorStopped, Call, Inbox, Notice, Reply
from trioetcd.wire.support.invariant import InvariantBroken


@dataclass(frozen=True, slots=True)
class Double(Call[int]):
    number: int


@dataclass(frozen=True, slots=True)
class PersistedTo(Notice):
    index: int

    def merge(self, older: PersistedTo) -> PersistedTo:
        return PersistedTo(max(self.index, older.index))


async def test_what_is_not_a_refusal_crashes_the_actor():
    reply: Reply[int] = Reply()
    with pytest.raises(ZeroDivisionError):
        reply.capture(lambda: 1 // 0, refusals=ValueError)
    assert not reply.done


def test_a_reply_is_given_once():
    reply: Reply[int] = Reply()
    reply.answer(1)
    with pytest.raises(InvariantBroken):
        reply.answer(2)
    with pytest.raises(InvariantBroken):
        reply.refuse(ValueError())


async def test_a_queued_call_is_stopped_when_the_inbox_closes():
    inbox = Inbox("dies", calls=4)
    call = Double(1)
    await inbox.send(call)
    inbox.close()
    with pytest.raises(ActorStopped):
        await call.reply.wait()


async def test_an_answered_call_keeps_its_answer_when_the_actor_dies_next():
    inbox = Inbox("dies", calls=4)
    call = Double(3)
    await inbox.send(call)
    with inbox:
        inbox.drain()[0].reply.answer(6)
    assert await call.reply.wait() == 6


async def test_a_closed_inbox_stops_callers_at_once():
    inbox = Inbox("dead", calls=1)
    inbox.close()
    with pytest.raises(ActorStopped):
        await inbox.call(Double(1))
    assert inbox.post(["packet"]) is False
    inbox.notify(PersistedTo(1))
    assert inbox.depth == 0


async def test_a_caller_waits_for_capacity_and_is_stopped_there_too(autojump_clock):
    inbox = Inbox("full", calls=1)
    await inbox.send(Double(1))
    outcomes = []

    async def call() -> None:
        try:
            await inbox.send(Double(2))
            outcomes.append("sent")
        except ActorStopped:
            outcomes.append("stopped")

    async with trio.open_nursery() as nursery:
        nursery.start_soon(call)
        nursery.start_soon(call)
        await trio.testing.wait_all_tasks_blocked()
        assert outcomes == []
        inbox.drain()[0]
        await trio.testing.wait_all_tasks_blocked()
        assert outcomes == ["sent"]
        inbox.close()
    assert outcomes == ["sent", "stopped"]


async def test_drain_lets_all_waiting_senders_in():
    inbox = Inbox("full", calls=2)
    async with trio.open_nursery() as nursery:
        for number in range(5):
            nursery.start_soon(inbox.send, Double(number))
        await trio.testing.wait_all_tasks_blocked()
        seen = []
        while len(seen) < 5:
            seen += [message.number for message in inbox.drain()]
            await trio.testing.wait_all_tasks_blocked()
    assert sorted(seen) == [0, 1, 2, 3, 4]
    assert inbox.peak == 2


async def test_a_caller_cancelled_while_waiting_for_capacity_leaves_no_trace(autojump_clock):
    inbox = Inbox("full", calls=1)
    await inbox.send(Double(1))
    with trio.move_on_after(1) as scope:
        await inbox.send(Double(2))
    assert scope.cancelled_caught
    assert [message.number for message in inbox.drain()] == [1]


async def test_a_caller_cancelled_while_waiting_for_its_answer_may_be_answered(autojump_clock):
    inbox = Inbox("slow", calls=1)
    call = Double(1)
    with trio.move_on_after(1):
        await inbox.call(call)
    inbox.drain()[0].reply.answer(2)
    assert await call.reply.wait() == 2


def test_notices_of_a_type_coalesce_in_the_place_of_the_first():
    inbox = Inbox("raft", calls=1, packets=4)
    inbox.post(["a"])
    inbox.notify(PersistedTo(811))
    inbox.post(["b"])
    inbox.notify(PersistedTo(812))
    inbox.notify(PersistedTo(810))
    assert inbox.drain() == ["a", PersistedTo(812), "b"]
    inbox.notify(PersistedTo(813))
    assert inbox.drain() == [PersistedTo(813)]


def test_packets_beyond_the_limit_are_dropped_and_counted():
    inbox = Inbox("raft", calls=1, packets=2)
    assert [inbox.post([n]) for n in range(4)] == [True, True, False, False]
    assert inbox.dropped == 2
    assert inbox.drain() == [0, 1]
    assert not inbox.post([5, 6, 7])
    assert (inbox.drain(), inbox.dropped) == ([5, 6], 3)


class Recorder:
    """An actor that records its steps; `behave` is the rest of each step."""

    def __init__(self, behave=lambda messages: None, *, inline_steps: bool = True) -> None:
        self.inbox = Inbox("recorder", calls=100, packets=100, inline_steps=inline_steps)
        self.behave = behave
        self.deadline = math.inf
        self.steps: list[list[object]] = []
        self.tasks: list[trio.lowlevel.Task] = []

    def step(self, messages):
        self.steps.append(messages)
        self.tasks.append(trio.lowlevel.current_task())
        return self.behave(messages) if messages else None

    async def run(self, task_status=trio.TASK_STATUS_IGNORED) -> None:
        with self.inbox:
            task_status.started()
            await self.inbox.serve(self)


@asynccontextmanager
async def running(*actors: Recorder):
    async with trio.open_nursery() as nursery:
        for actor in actors:
            await nursery.start(actor.run)
            assert actor.steps.pop() == [], "the first step comes at once"
        yield
        nursery.cancel_scope.cancel()


both_ways = pytest.mark.parametrize("inline_steps", [True, False])


async def test_a_call_gets_its_reply_or_its_refusal():
    def divide(messages):
        for call in messages:
            call.reply.capture(divmod, 42, call.number, refusals=ZeroDivisionError)

    actor = Recorder(divide)
    async with running(actor):
        with pytest.raises(ZeroDivisionError):
            await actor.inbox.call(Double(0))
        assert await actor.inbox.call(Double(21)) == (2, 0)


@both_ways
async def test_a_step_runs_in_the_senders_task_only_if_both_sides_allow_it(inline_steps):
    actor = Recorder(inline_steps=inline_steps)
    async with running(actor):
        actor.inbox.post(["a"], inline=True)
        assert actor.steps == ([["a"]] if inline_steps else [])
        await wait_all_tasks_blocked()
        assert (actor.tasks[-1] is trio.lowlevel.current_task()) == inline_steps
        actor.inbox.post(["b"])
        actor.inbox.post(["c"], inline=True)  # must not overtake what is in the channel
        assert actor.steps == [["a"]]
        await wait_all_tasks_blocked()
        assert actor.steps == [["a"], ["b", "c"]]


async def test_the_calls_of_all_tasks_in_a_pass_share_one_step():
    actor = Recorder()
    async with running(actor), trio.open_nursery() as senders:
        for number in range(10):
            senders.start_soon(actor.inbox.send, Double(number))
        await wait_all_tasks_blocked()
        assert [len(messages) for messages in actor.steps] == [10]


async def test_steps_never_nest_and_the_actor_addressed_last_runs_first():
    order = []

    def raft_step(messages):
        order.append(f"raft {messages}")
        if messages == ["append"]:
            apply.inbox.post(["committed"], inline=True)
            wal.inbox.post(["write"], inline=True)
            order.append("raft returns")

    def wal_step(messages):
        raft.inbox.post(["persisted"], inline=True)
        order.append("wal returns")

    raft, wal, apply = Recorder(raft_step), Recorder(wal_step), Recorder(order.extend)
    async with running(raft, wal, apply):
        raft.inbox.post(["append"], inline=True)
        assert order == [
            "raft ['append']",
            "raft returns",
            "wal returns",
            "raft ['persisted']",
            "committed",
        ]


@both_ways
@pytest.mark.parametrize("error", [ValueError, KeyboardInterrupt])
@pytest.mark.parametrize("is_cancelled", [False, True])
async def test_a_failed_step_fails_the_actor_and_not_the_sender(inline_steps, error, is_cancelled):
    def fail(messages):
        raise error

    actor, call = Recorder(fail, inline_steps=inline_steps), Double(1)
    with pytest.RaisesGroup(error):
        async with running(actor):
            assert actor.inbox.try_send(call, inline=True)
            if inline_steps:
                actor.inbox.post(["too late"], inline=True)
            if not (is_cancelled and inline_steps):
                await trio.sleep_forever()
    assert actor.steps == [[call]]
    with pytest.raises(ActorStopped):
        await call.reply.wait()


@both_ways
async def test_messages_wait_for_a_continuation_which_runs_in_the_actors_task(inline_steps):
    done, tasks = trio.Event(), []

    async def wait() -> None:
        tasks.append(trio.lowlevel.current_task())
        await done.wait()

    actor = Recorder(
        lambda messages: wait if messages == ["slow"] else None, inline_steps=inline_steps
    )
    async with running(actor):
        for packet in ("slow", "a", "b"):
            actor.inbox.post([packet], inline=True)
            await wait_all_tasks_blocked()
        assert actor.steps == [["slow"]]
        assert tasks == actor.tasks[:1]
        done.set()
        await wait_all_tasks_blocked()
        assert actor.steps == [["slow"], ["a", "b"]]


async def test_a_message_to_itself_waits_for_the_continuation_of_its_step():
    def behave(messages):
        if messages == ["first"]:
            actor.inbox.post(["second"], inline=True)
            return trio.lowlevel.checkpoint

    actor = Recorder(behave)
    async with running(actor):
        actor.inbox.post(["first"], inline=True)
        assert actor.steps == [["first"]]
        await wait_all_tasks_blocked()
        assert actor.steps == [["first"], ["second"]]


@both_ways
async def test_a_step_follows_at_the_deadline_that_the_last_step_has_set(
    inline_steps, autojump_clock
):
    def behave(messages):
        [actor.deadline] = messages

    actor = Recorder(behave, inline_steps=inline_steps)
    async with running(actor):
        for deadline in (5, 3, 7):
            actor.inbox.post([deadline], inline=True)
            await wait_all_tasks_blocked()
        await trio.sleep_until(6.9)
        assert actor.steps == [[5], [3], [7]]
        actor.deadline = math.inf
        await trio.sleep_until(7.1)
        assert actor.steps[3:] == [[]]


@both_ways
@pytest.mark.parametrize("deadlines", [(1, 2, 4), (4, 1, 4), (9, 4), (1, math.inf, 4)])
async def test_only_the_latest_deadline_causes_a_step(inline_steps, deadlines, autojump_clock):
    class Timed(Recorder):
        def step(self, messages):
            self.steps.append([trio.current_time()] if self.tasks else [])
            self.tasks.append(trio.lowlevel.current_task())
            self.deadline = messages[0] if messages else math.inf

    actor = Timed(inline_steps=inline_steps)
    async with running(actor):
        for deadline in deadlines:
            actor.inbox.post([deadline], inline=True)
            await wait_all_tasks_blocked()
        await trio.sleep(20)
    assert actor.steps == [[0]] * len(deadlines) + [[4]]


@both_ways
@pytest.mark.parametrize("seed", range(10))
async def test_a_change_of_cancel_scope_loses_and_reorders_nothing(inline_steps, seed):
    rng, scope = random.Random(seed), trio.CancelScope()
    actor = Recorder(
        lambda _: scope.cancel() if rng.random() < 0.5 else None, inline_steps=inline_steps
    )

    async def serve_roles() -> None:
        nonlocal scope
        while True:
            with trio.CancelScope() as scope:
                await actor.inbox.serve(actor)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(serve_roles)
        for number in range(100):
            actor.inbox.post([number], inline=rng.random() < 0.7)
            for _ in range(rng.randrange(3)):
                await trio.lowlevel.checkpoint()
        await wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    assert [number for messages in actor.steps for number in messages] == list(range(100))
