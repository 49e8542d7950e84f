"""Checks that a watch reports all events, in order, once, and no revision in parts.

A watch that was resumed after a broken connection counts as one watch.
Source: etcd's documentation of the watch guarantees (ordered, unique, reliable, atomic, resumable,
bookmarkable).
"""

from tests.sim.checks.history import Delivery, Event, WatchRecord
from tests.sim.checks.serializability import Log
from tests.sim.checks.violations import MissedEvent, WrongEvent


def check_watch(watching: WatchRecord, log: Log, complete_to: int | None = None) -> list[Event]:
    """Check one watch, and return the events that it has reported.

    Everything up to revision `complete_to` must have been reported.

    Raises:
        Violation
    """
    seen = _check_order(watching)
    wanted = [
        event
        for revision in sorted(log)
        if revision >= watching.start_revision
        for event in log[revision]
        if watching.covers(event.key)
    ]
    if invented := set(seen) - set(wanted):
        raise WrongEvent(f"{_name(watching)} saw what never was: {sorted(invented, key=_place)}")
    last = seen[-1].revision if seen else 0
    _check_complete(watching, seen, [event for event in wanted if event.revision <= last])
    if complete_to is not None:
        due = [event for event in wanted if event.revision <= complete_to]
        _check_complete(watching, [event for event in seen if event.revision <= complete_to], due)
    _check_progress(watching, wanted)
    _check_previous_values(watching, log)
    return seen


def _name(watching: WatchRecord) -> str:
    return f"the watch of [{watching.key!r}, {watching.range_end!r}) from {watching.start_revision}"


def _check_order(watching: WatchRecord) -> list[Event]:
    """All events, which come in order, none twice, and each revision in one response."""
    seen: list[Event] = []
    reached = watching.start_revision - 1  # the revision that is reported in full
    fragments: list[Event] = []
    for delivery in watching.deliveries:
        fragments += delivery.events
        if delivery.is_fragment:
            continue
        _check_response(watching, delivery, fragments, reached)
        if fragments:
            reached = fragments[-1].revision
        seen += fragments
        fragments = []
    return seen + fragments


def _check_response(
    watching: WatchRecord, delivery: Delivery, events: list[Event], reached: int
) -> None:
    revisions = [event.revision for event in events]
    if revisions != sorted(revisions):
        raise WrongEvent(f"{_name(watching)} is out of order: {events}")
    if len({(event.revision, event.key) for event in events}) < len(events):
        raise WrongEvent(f"{_name(watching)} reports something twice: {events}")
    if revisions and revisions[0] <= reached:
        raise WrongEvent(f"{_name(watching)} had reported all of {reached}, and now {events[0]}")
    if revisions and revisions[-1] > delivery.revision:
        raise WrongEvent(f"{_name(watching)}: {events[-1]} in a response of {delivery.revision}")
    for event in events:
        if not watching.covers(event.key):
            raise WrongEvent(f"{_name(watching)} reports {event}")


def _check_complete(watching: WatchRecord, seen: list[Event], wanted: list[Event]) -> None:
    if seen != wanted:
        missing = sorted(set(wanted) - set(seen), key=_place)
        raise MissedEvent(f"{_name(watching)} missed {missing}" if missing else "keys out of order")


def _check_progress(watching: WatchRecord, wanted: list[Event]) -> None:
    """A response without events says that everything up to its revision has been reported."""
    reported: set[Event] = set()
    for delivery in watching.deliveries:
        reported.update(delivery.events)
        if not delivery.events:
            missing = [e for e in wanted if e.revision <= delivery.revision and e not in reported]
            if missing:
                raise MissedEvent(
                    f"{_name(watching)} was at {delivery.revision}, without {missing}"
                )


def _check_previous_values(watching: WatchRecord, log: Log) -> None:
    for delivery in watching.deliveries:
        for event, previous in delivery.replaced:
            between = (log.get(at, ()) for at in range(previous.revision, event.revision))
            if [one for events in between for one in events if one.key == event.key] != [previous]:
                raise WrongEvent(f"{_name(watching)} reports that {event} replaced {previous}")


def _place(event: Event) -> tuple[int, bytes]:
    return event.revision, event.key
