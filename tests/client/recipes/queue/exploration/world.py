"""Explores every order in which two consumers' requests, jobs and a few faults can happen.

The consumers are the real state machines.  In every run:

- An item has one job at a time, each job has a claim, and each claim has an item.
- An item leaves the queue only after a job has succeeded, or as a dead letter.
- A job that has succeeded is not repeated, and only jobs count as attempts.  A lease that expires
  before its consumer has written its outcomes excuses both.
- A serial queue runs one item at a time, in order.  So does the sole worker of an ordered queue.
- Other keys below the queue's prefixes stay as they are.
- The queue becomes empty, although a consumer wakes only for what it has asked to watch.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from math import inf
from typing import NamedTuple

from tests.client.recipes.queue.exploration.machines import (
    Machine,
    SmallQueueExperience,
    TimelessLine,
)
from tests.client.recipes.queue.exploration.shapes import (
    FIRST_REVISION,
    MAX_REVISIONS,
    ranked,
    shape_of,
)
from tests.client.recipes.queue.exploration.store import Store
from trioetcd.client.errors import MaybeApplied
from trioetcd.client.recipes.queue.protocol import actions
from trioetcd.client.recipes.queue.protocol.actions import Silence
from trioetcd.client.recipes.queue.protocol.consumer import Consumer, Ending, Kind, State
from trioetcd.client.recipes.queue.protocol.keys import QueueKeys
from trioetcd.client.recipes.queue.protocol.memory import QueueMemory
from trioetcd.client.recipes.queue.protocol.policy import RetryPolicy
from trioetcd.client.values import KeyValue
from trioetcd.wire.errors import LeaseNotFound, Status
from trioetcd.wire.pb import etcdserverpb

KEYS = QueueKeys(b"q", has_priorities=False)
ITEMS = b"a", b"b", b"c"
SEQUENCED = b"q/~seq-%016x-0000000" % 1  # the key of an item is this, followed by its value
NESTED, NEIGHBOURS_LEASE = SEQUENCED.replace(b"q/", b"q/urgent/"), 2
# A program's key, a lock, and a nested queue with a running and a crashed job, with their leases.
NEIGHBOURS = {
    b"q/17": 0,
    b"q/%016x" % NEIGHBOURS_LEASE: NEIGHBOURS_LEASE,
    NESTED + b"0": 0,
    NESTED + b"1": 0,
    b"__claims/%b0" % NESTED: NEIGHBOURS_LEASE,
    b"__claims/%b0~attempt" % NESTED: 0,
    b"__claims/%b1~attempt" % NESTED: 0,
}
NETWORK = "lost response", "late request"  # a lost request is a late one that never arrives
FAULTS = (*NETWORK, "failed job", "shutdown", "outage", "partition", "crash")
NO_ANSWER, NO_LEASE = MaybeApplied(Status.UNAVAILABLE, "lost"), LeaseNotFound()
LINE_LEASE = 1
MAX_STEPS = 300  # of a run; a longer one does not end


class Violation(AssertionError):
    """Its notes are the steps that lead to it."""


@dataclass(frozen=True)
class Scenario:
    consumers: tuple[tuple[Kind, int], ...]  # with their slots
    faults: tuple[str, ...] = FAULTS
    max_faults: int = 1  # in one run
    order: str = ""  # or "ordered", or "serial"
    job_seconds: float = 1.0  # after short jobs, a claim also reads the next view
    # A killed worker has left its ticket, behind which the second consumer lines up at once.
    has_stale_ticket: bool = False
    max_attempts: int | None = None
    delayed: bytes = b""  # the items that were put with a delay, which has passed
    has_neighbours: bool = False


class World(NamedTuple):
    store: Store
    machines: tuple[Machine | None, ...]  # None after a crash or a shutdown
    faults_left: int
    watchers: frozenset[int] = frozenset()  # the consumers whose watches have fired
    late: frozenset[bytes] = frozenset()  # requests that may arrive at any time
    revocable: frozenset[int] = frozenset()  # leases that end once their outcomes are written
    expiring: frozenset[int] = frozenset()  # leases that may end at any time
    attempts: tuple[bytes, ...] = ()  # each item, once for each of its jobs that counts
    succeeded: frozenset[bytes] = frozenset()
    is_excused: bool = False  # a lease may have expired before its outcomes were written


type Steps = Iterator[tuple[str, World]]


class Exploration:
    def __init__(self, scenario: Scenario) -> None:
        self.seen: set[tuple] = set()
        self._scenario = scenario
        self._apply = cache(_apply)
        self._changes = cache(_changes)
        self._residue = cache(_residue)
        self._claims = cache(_claims)
        self._shape = cache(shape_of)
        self._path: list[str] = []

    def run(self) -> Exploration:
        """Raises Violation."""
        self._visit(self._first_world())
        return self

    def _first_world(self) -> World:
        scenario, keys, machines = self._scenario, [], []
        for revision, item in enumerate(ITEMS, FIRST_REVISION):
            key = SEQUENCED + item
            key = KEYS.retry_key(key, 0, 0, 1.0) if item in scenario.delayed else key
            keys.append(KeyValue(key, item, revision, revision, 1, 0))
        order = scenario.order
        policy = RetryPolicy(scenario.max_attempts, 0, 0, order == "ordered", order == "serial")
        for who, (kind, slots) in enumerate(scenario.consumers):
            line = TimelessLine(has_rivals=len(scenario.consumers) > 1)
            if scenario.has_stale_ticket and who:
                line.contended_until = inf
            memory = QueueMemory(True, line=line, experience=SmallQueueExperience())
            consumer = Consumer(kind, KEYS, policy, memory, b"%d" % who, slots=slots)
            machines.append(Machine.first(consumer))
        revision = FIRST_REVISION + len(ITEMS)
        if scenario.has_stale_ticket:
            keys.append(KeyValue(KEYS.tickets + b"dead", b"1", revision, revision, 1, LINE_LEASE))
        for key, lease in NEIGHBOURS.items() if scenario.has_neighbours else ():
            keys.append(KeyValue(key, b'{"number": 1, "started": 0}', revision, revision, 1, lease))
        store = Store(revision, tuple(sorted(keys)), frozenset({kv.lease_id for kv in keys} - {0}))
        world = World(store, tuple(machines), scenario.max_faults)
        for who, machine in enumerate(machines):
            world = self._advance(world, who, machine)
        return world

    def _visit(self, world: World) -> None:
        """A world counts as seen only afterwards, so a cycle makes the path too long."""
        if world.late:
            late = frozenset(self._residue(world.store, one) for one in world.late)
            world = world._replace(late=late - {b""})
        if (identity := self._identity(world)) in self.seen:
            return
        is_short = world.store.revision < FIRST_REVISION + MAX_REVISIONS
        self._require(is_short and len(self._path) < MAX_STEPS, "the run does not end")
        if not _items(world.store) and not self._running(world):
            return
        steps = list(self._certain_steps(world)) or list(self._line_expires(world))
        self._require(steps or not any(world.machines), "items are stuck")
        for label, following in (*steps, *self._possible_steps(world)):
            self._path.append(label)
            self._visit(following)
            self._path.pop()
        self.seen.add(identity)

    def _identity(self, world: World) -> tuple:
        shapes = [one.shape for one in world.machines if one]
        shapes += map(self._shape, (world.store, *sorted(world.late)))
        return *ranked(shapes), *world._replace(store=None, machines=None, late=None)

    def _require(self, condition: object, problem: str) -> None:
        if not condition:
            violation = Violation(problem)
            violation.add_note("\n".join(self._path))
            raise violation

    # -- What happens sooner or later

    def _certain_steps(self, world: World) -> Steps:
        for who, machine in enumerate(world.machines):
            if machine is not None:
                if (following := self._perform(world, who, machine)) is not None:
                    yield f"{who}: {machine.consumer.state.name}", following
                yield from self._end_jobs(world, who, Ending.SUCCEEDED)
        for lease in world.revocable | world.expiring:
            is_owed = any(one.consumer.owes(lease) for one in world.machines if one)
            if lease in world.expiring or not is_owed:
                rest = world._replace(
                    revocable=world.revocable - {lease}, expiring=world.expiring - {lease}
                )
                yield f"lease {lease} ends", self._write(rest, world.store.revoke(lease))

    def _line_expires(self, world: World) -> Steps:
        """That takes seconds, and only happens if no consumer renews the line."""
        renewed = {getattr(one.action, "line_lease", 0) for one in world.machines if one}
        for lease in {kv.lease_id for kv in world.store.below(KEYS.tickets)} - renewed:
            yield "the line expires", self._write(world, world.store.revoke(lease))

    def _perform(self, world: World, who: int, machine: Machine) -> World | None:
        match machine.action:
            case actions.Send():
                store, reply = self._apply(world.store, machine.request)
                if machine.consumer.state is State.REMOVING and reply.succeeded:
                    world = self._note_removal(world, reply.deletes[0].previous[0].value)
                world = self._write(world, store)
                world = world._replace(watchers=world.watchers - {who})
                return self._advance(world, who, machine.step(reply))
            case actions.RevokeLine(lease):
                world = self._write(world, world.store.revoke(lease))
            case actions.Sleep(until):
                return (
                    None if until == inf else self._advance(world, who, machine.step(None, until))
                )
            case actions.WatchQueue() if who not in world.watchers:
                return None
            case actions.WatchTicket(key, revision):
                if any(kv.key == key and kv.mod_revision <= revision for kv in world.store.keys):
                    return None
        return self._advance(world, who, machine.step(None))

    def _advance(self, world: World, who: int, machine: Machine | None) -> World:
        """Perform the actions that no other consumer can notice, whose timing does not matter."""
        while machine is not None:
            consumer, reply = machine.consumer, None
            match machine.action:
                case actions.NeedLease():  # only a fault can leave traces of an earlier lease
                    reply = 10 * (who + 1) + world.faults_left
                    world = world._replace(store=world.store.grant(reply))
                case actions.GrantLine():
                    reply = LINE_LEASE
                    world = world._replace(store=world.store.grant(reply))
                case actions.Start(values):
                    for claim, item in values.items():
                        world = self._note_start(world, claim, item)
                    machine = machine.tell("stop") if consumer._kind is Kind.TAKE else machine
                case actions.Finish() | actions.Deliver():
                    if consumer.lease_id:
                        world = self._write(world, world.store.revoke(consumer.lease_id))
                    machine = None if consumer._kind is Kind.WORKER else machine.next_call()
                    continue
                case actions.Fail(error):
                    self._require(False, f"a consumer fails with {error!r}")
                case actions.BackOff() | actions.RenewLine() | actions.DropLease():
                    pass
                case _:
                    break
            machine = machine.step(reply)
        watchers = world.watchers if _has_view(machine) else world.watchers - {who}
        return world._replace(machines=_with(world.machines, who, machine), watchers=watchers)

    def _end_jobs(self, world: World, who: int, ending: Ending) -> Steps:
        machine = world.machines[who]
        seconds = self._scenario.job_seconds
        for claim in machine.consumer.running:
            item, following = claim.item_key[-1:], world
            if ending is Ending.SUCCEEDED:
                following = world._replace(succeeded=world.succeeded | {item})
            told = machine.tell("end_job", claim, ending, machine.now, seconds, "error").woken()
            yield f"{who}: job {item} {ending.name}", self._advance(following, who, told)

    # -- What may happen

    def _possible_steps(self, world: World) -> Steps:
        for request in world.late:
            store, _ = self._apply(world.store, request)
            if store != world.store:
                rest = world._replace(late=world.late - {request})
                yield "a late request arrives", self._write(rest, store)
        if not world.faults_left:
            return
        world = world._replace(faults_left=world.faults_left - 1)
        for who, machine in enumerate(world.machines):
            for fault in self._scenario.faults if machine else ():
                if fault == "failed job":
                    yield from self._end_jobs(world, who, Ending.FAILED)
                elif machine.consumer.state is not State.REMOVING:  # `get` may lose its item
                    for following in self._strike(world, who, fault):
                        yield f"{who}: {fault} in {machine.consumer.state.name}", following

    def _strike(self, world: World, who: int, fault: str) -> Iterator[World]:
        machine = world.machines[who]
        leases = {machine.consumer.lease_id} - {0}
        if fault in NETWORK and machine.request:
            if fault == "lost response":
                world = self._write(world, self._apply(world.store, machine.request)[0])
            else:
                world = _delay(world, machine)
            yield self._advance(world, who, machine.step(NO_ANSWER))
        elif fault == "crash":
            world = world._replace(expiring=world.expiring | leases, is_excused=True)
            yield self._advance(_delay(world, machine), who, None)
        elif fault == "shutdown":
            attempts = list(world.attempts)
            for claim in machine.consumer.running:
                attempts.remove(claim.item_key[-1:])
            world = world._replace(attempts=tuple(attempts))
            yield self._interrupt(world, who, "stop", Ending.CUT_OFF)
        elif fault == "outage" and leases:  # the server restarts the TTL afterwards
            world = world._replace(revocable=world.revocable | leases)
            yield self._interrupt(world, who, "lose_lease", Ending.ABANDONED)
        elif fault == "partition" and leases:
            is_shared = len(world.machines) > 1  # a sole consumer writes before it looks
            world = world._replace(expiring=world.expiring | leases, is_excused=is_shared)
            yield self._interrupt(world, who, "lose_lease", Ending.ABANDONED)

    def _interrupt(self, world: World, who: int, event: str, ending: Ending) -> World:
        machine = world.machines[who].tell(event)
        for claim in machine.consumer.running:
            machine = machine.tell("end_job", claim, ending, machine.now)
        return self._advance(_delay(world, machine), who, machine.step(Silence.INTERRUPTED))

    # -- The rules

    def _write(self, world: World, store: Store) -> World:
        gone, dead, wakes = self._changes(world.store.keys, store.keys)
        claims = self._claims(store.keys)
        if self._scenario.has_neighbours:
            changed = {kv.key for kv in set(world.store.keys) ^ set(store.keys)}
            self._require(changed.isdisjoint(NEIGHBOURS), "another program's key has changed")
        self._require(None not in claims.values(), "a claim has no item")
        for machine in filter(None, world.machines):
            for claim in machine.consumer.running:
                self._require(claims.get(claim.item_key) == claim.token, "a job has no claim")
        self._require(gone - dead <= world.succeeded, "an item is lost")
        for item in () if world.is_excused else dead:
            self._require(item not in world.succeeded, "a finished item is a dead letter")
            attempts = world.attempts.count(item)
            self._require(attempts == self._scenario.max_attempts, "an attempt is miscounted")
        woken = {who for who, one in enumerate(world.machines) if wakes and _has_view(one)}
        return world._replace(store=store, watchers=world.watchers | woken)

    def _note_start(self, world: World, claim, item: bytes) -> World:
        others = self._running(world)
        self._require(item not in others, "an item has two jobs")
        self._require(claim.item_key.endswith(item), "a job has another item's value")
        if not world.is_excused:
            self._require(item not in world.succeeded, "a finished job is repeated")
            attempts = world.attempts.count(item)
            self._require(claim.attempt.number == attempts + 1, "an attempt is miscounted")
        order = self._scenario.order
        if order == "serial" or (order and len(world.machines) == 1):
            first = min(kv.value for kv in _items(world.store))
            self._require(item == first and not others, "an item overtakes another")
        return world._replace(attempts=tuple(sorted((*world.attempts, item))))

    def _note_removal(self, world: World, item: bytes) -> World:
        self._require(item not in self._running(world), "an item has two jobs")
        self._require(world.is_excused or item not in world.succeeded, "a finished job is repeated")
        return world._replace(succeeded=world.succeeded | {item})

    def _running(self, world: World) -> list[bytes]:
        consumers = (one.consumer for one in world.machines if one)
        return [claim.item_key[-1:] for consumer in consumers for claim in consumer.running]


def _items(store: Store) -> list[KeyValue]:
    return [kv for kv in store.below(b"q/") if kv.key not in NEIGHBOURS]


def _apply(store: Store, request: bytes):
    try:
        return store.apply(etcdserverpb.TxnRequest.FromString(request))
    except LeaseNotFound:
        return store, NO_LEASE


def _residue(store: Store, request: bytes) -> bytes:
    return store.residue(etcdserverpb.TxnRequest.FromString(request)).SerializeToString()


def _changes(before: tuple[KeyValue, ...], after: tuple[KeyValue, ...]):
    """The items that have left, the new dead letters, and whether a watch of the queue fires."""

    def items(keys, prefix: bytes) -> set[bytes]:
        return {kv.value[-1:] for kv in keys if kv.key.startswith(prefix)}

    written, deleted = (
        set(after) - set(before),
        {kv.key for kv in before} - {kv.key for kv in after},
    )
    wakes = bool(items(written, b"q/")) or any(key.startswith(b"__claims/") for key in deleted)
    return items(before, b"q/") - items(after, b"q/"), items(written, b"__q/dead/"), wakes


def _claims(keys: tuple[KeyValue, ...]) -> dict[bytes, int | None]:
    """When each claim was written, by the key of its item; None if there is no such item."""
    present = {kv.key for kv in keys}
    claims = {kv.key.removeprefix(b"__claims/"): kv for kv in keys if kv.lease_id > LINE_LEASE}
    return {key: kv.mod_revision if key in present else None for key, kv in claims.items()}


def _has_view(machine: Machine | None) -> bool:
    """Whether it watches from the revision of its latest view, or may come to do so."""
    return machine is not None and machine.consumer.state in (State.WAITING, State.GATHERING)


def _delay(world: World, machine: Machine) -> World:
    return world._replace(late=world.late | {machine.request}) if machine.request else world


def _with(values: tuple, index: int, value) -> tuple:
    return (*values[:index], value, *values[index + 1 :])
