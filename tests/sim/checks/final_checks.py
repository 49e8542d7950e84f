"""Checks after a simulation.  Whatever happened, these must hold:

- the operations of every key are linearizable, and all of them fit the log of changes;
- all members have the same log and the same hash of everything;
- every watch reported all events, in order and once;
- no lease expired early, and each expired;
- every snapshot holds only puts that are in the log of changes;
- a lock had one holder at a time, and has none in the end.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass

import trio

from tests.sim.checks.history import Event, Operation, WatchRecord, keys_of
from tests.sim.checks.linearizability import check_keys
from tests.sim.checks.serializability import FIRST_REVISION, Log, check_replay, decided, log_of
from tests.sim.checks.violations import (
    Divergence,
    EarlyExpiry,
    MissedEvent,
    MissedExpiry,
    Violation,
    WrongResult,
)
from tests.sim.checks.watches import check_watch
from tests.sim.workloads.client import (
    LEASED,
    UNRECORDED,
    Client,
    ClientRecords,
    LeasedKey,
    event_of,
)
from tests.sim.workloads.locks import LOCK, check_ownerships
from trioetcd.wire.errors import Compacted
from trioetcd.wire.pb import etcdserverpb, mvccpb

LEASED_RANGE = LEASED, LEASED[:-1] + b"0"
ANSWER_SECONDS = 10.0  # for each member's answer, without faults


@dataclass(frozen=True)
class Findings:
    notes: ClientRecords
    log: Log  # of all that was ever applied
    events: Sequence[Sequence[Event]]  # every member's, as far as it was not compacted
    hashes: Sequence[tuple[int, int, int]]  # every member's revision, compacted one, and hash

    @property
    def revision(self) -> int:
        """The revision up to which every watch should report."""
        return max(found[0] for found in self.hashes)

    @property
    def are_watches_current(self) -> bool:
        """Whether every watch has reported all that it should."""
        return all(watching.next_revision > self._last(watching) for watching in self._living)

    @property
    def _living(self) -> list[WatchRecord]:
        return [watching for watching in self.notes.watches if not watching.is_over]

    def _last(self, watching: WatchRecord) -> int:
        """The last revision that a watch should report."""
        wanted = (
            revision
            for revision in sorted(self.log, reverse=True)
            if any(watching.covers(event.key) for event in self.log[revision])
        )
        return next(wanted, 0)


async def hashes(client: Client) -> tuple[int, int, int]:
    """A member's revision, the one it has compacted at, and the hash of all it stores."""
    request = etcdserverpb.HashKVRequest().SerializeToString()
    answer = await client.call("/etcdserverpb.Maintenance/HashKV", request)
    response = etcdserverpb.HashKVResponse.FromString(answer)
    return response.header.revision, response.compact_revision, response.hash


async def final_events(client: Client, revision: int, compacted: int) -> list[Event]:
    """All events since the last compaction, as a member reports them."""
    first = max(compacted, FIRST_REVISION) + 1
    found: list[Event] = []
    create = etcdserverpb.WatchCreateRequest(
        key=b"\0", range_end=b"\0", start_revision=first, fragment=True
    )
    request = etcdserverpb.WatchRequest(create_request=create).SerializeToString()
    async with (
        client.connection() as connection,
        connection.channel.stream(
            "/etcdserverpb.Watch/Watch", metadata=connection.metadata
        ) as stream,
    ):
        await stream.send(request)
        with trio.move_on_after(ANSWER_SECONDS) as silence:
            while revision >= first and (not found or found[-1].revision < revision):
                message = await stream.receive()
                if message is None:
                    break
                silence.relative_deadline = ANSWER_SECONDS  # small buffers make a replay slow
                response = etcdserverpb.WatchResponse.FromString(message)
                found += [event_of(event) for event in response.events]
    return found


async def check_contents(client: Client, revision: int, expected: Mapping[bytes, Event]) -> None:
    """Check a member's list of all keys at a revision, unless that has been compacted."""
    with suppress(Compacted):
        listed = await client.rpc(
            "KV/Range", key=b"\0", range_end=b"\0", revision=revision, serializable=True
        )
        found = {event_of(mvccpb.Event(kv=row)) for row in listed.kvs}
        if wrong := {event.key for event in found ^ set(expected.values())}:
            raise WrongResult(f"a list at revision {revision} is wrong about {sorted(wrong)}")


def check_findings(findings: Findings) -> None:
    """Raises Violation."""
    notes = findings.notes
    log = log_of(event for revision in sorted(findings.log) for event in findings.log[revision])
    check_members(findings)
    check_operations(notes, log)
    for watching in notes.watches:
        watching.drop_fragments()
        check_watch(watching, log, None if watching.is_over else findings.revision)
    for held in notes.leases:
        _check_lease(held, notes, log)
    _check_leased_keys(log)
    _check_backups(notes, log)
    check_ownerships(notes.lock_ownerships)
    _check_lock_is_free(log)


def check_operations(notes: ClientRecords, log: Log) -> None:
    """Check that the responses to reads and writes fit the log, and are linearizable."""
    ordinary = [one for one in notes.operations if not _is_leased(one)]
    leased = {key for one in notes.operations if _is_leased(one) for key in keys_of(one.request)}
    check_replay(notes.operations, log, expired=leased, others=(LOCK, UNRECORDED))
    check_keys(decided(ordinary, log))


def check_members(findings: Findings) -> None:
    if len(set(findings.hashes)) > 1:
        raise Divergence(f"members differ: {findings.hashes}")
    for (_, compacted, _), reported in zip(findings.hashes, findings.events, strict=True):
        applied = [
            event
            for revision in sorted(findings.log)
            if revision > compacted
            for event in findings.log[revision]
        ]
        if reported != applied:
            raise MissedEvent(
                f"a member reports other events than it applied: {set(reported) ^ set(applied)}"
            )


def _check_backups(notes: ClientRecords, log: Log) -> None:
    for rows in notes.backups:
        for row in rows:
            event = event_of(mvccpb.Event(kv=row))
            if event not in log.get(event.revision, ()):
                raise Violation(f"a snapshot holds {event}, which was never applied")


def _check_lock_is_free(log: Log) -> None:
    last = {event.key: event for revision in sorted(log) for event in log[revision]}
    for key, event in last.items():
        if key.startswith(LOCK) and event.value is not None:
            raise MissedExpiry(f"the lock still has a key: {event}")


def _is_leased(one: Operation) -> bool:
    return any(key.startswith(LEASED) for key in keys_of(one.request))


def _check_lease(held: LeasedKey, notes: ClientRecords, log: Log) -> None:
    """Check that the key stayed until `ttl` after the last acknowledged renewal, then went."""
    changes = [event for events in log.values() for event in events if event.key == held.key]
    if not changes:
        return  # the put was of unknown outcome, and did not happen
    if changes[-1].value is not None:
        raise MissedExpiry(f"{held} has never expired")
    seen = _first_seen(held.key, notes)
    if held.revoked is not None and seen >= held.revoked:
        return
    for asked, _ in held.renewed:
        if seen < asked + held.ttl:
            raise EarlyExpiry(f"{held} was gone at {seen}, {asked + held.ttl - seen} s too early")


def _check_leased_keys(log: Log) -> None:
    """Check that the end of a lease deletes all keys that are attached to it, and no others."""
    leases: dict[bytes, int] = {}
    for revision in sorted(log):
        events = [event for event in log[revision] if event.key.startswith(LEASED)]
        ended = {leases.pop(event.key) for event in events if event.value is None}
        leases |= {event.key: event.lease for event in events if event.value is not None}
        if 0 in ended or len(ended) > 1:
            raise EarlyExpiry(f"the end of one lease deletes keys of the leases {ended}: {events}")
        if ended.intersection(leases.values()):
            raise MissedExpiry(f"{events} leave another key of the lease {ended}")


def _first_seen(key: bytes, notes: ClientRecords) -> float:
    """When a watch first reported that a key was deleted; infinite if none did."""
    return min(
        (
            delivery.time
            for watching in notes.watches
            for delivery in watching.deliveries
            for event in delivery.events
            if event.key == key and event.value is None
        ),
        default=float("inf"),
    )
