"""Checks that the history of each key is linearizable.

A key is modelled by its value, version and revision, of which clients are told.  Keys are
independent of each other, so each is searched alone, which keeps histories short.  The check
against the log of all changes, which covers several keys at once, is in `serializability`.
"""

from collections.abc import Iterable
from typing import NamedTuple

from tests.sim.checks.history import (
    Delete,
    Get,
    Operation,
    Put,
    ReadResult,
    Swap,
    WriteResult,
    by_key,
)
from tests.sim.checks.violations import Violation
from trioetcd.testing.linearizability import is_linearizable


class Key(NamedTuple):
    """The state of one key.  `mod_revision` is None after a write of unknown revision."""

    value: bytes | None = None
    mod_revision: int | None = 0
    version: int = 0
    floor: int = 0  # the latest revision that the store has certainly reached


def step(state: Key, operation: Operation) -> Key | None:
    """Return the key after an operation, or None if it cannot have had its result."""
    request, result = operation.request, operation.result
    if result is not None and result.revision < state.floor:
        return None
    match request:
        case Get():
            return _read(state, result)
        case Put():
            return _write(state, request.value, result)
        case Delete():
            return _delete(state, result)
        case Swap():
            return _swap(state, request, result)
    raise TypeError(request)


def _read(state: Key, result: ReadResult | WriteResult | None) -> Key | None:
    if not isinstance(result, ReadResult):
        return None
    if result.value != state.value:
        return None
    if result.value is not None:
        if result.version != state.version or result.mod_revision > result.revision:
            return None
        if state.mod_revision is None:
            if result.mod_revision <= state.floor:
                return None
        elif result.mod_revision != state.mod_revision:
            return None
        return Key(state.value, result.mod_revision, state.version, result.revision)
    return state._replace(floor=result.revision)


def _write(state: Key, value: bytes, result: ReadResult | WriteResult | None) -> Key | None:
    if result is None:
        return Key(value, None, state.version + 1, state.floor)
    if not isinstance(result, WriteResult) or result.revision <= state.floor:
        return None
    return Key(value, result.revision, state.version + 1, result.revision)


def _delete(state: Key, result: ReadResult | WriteResult | None) -> Key | None:
    there = state.value is not None
    if result is None:
        return Key(None, 0, 0, state.floor) if there else state
    if not isinstance(result, WriteResult) or result.deleted != int(there):
        return None
    if there and result.revision <= state.floor:
        return None
    return Key(None, 0, 0, result.revision)


def _swap(state: Key, request: Swap, result: ReadResult | WriteResult | None) -> Key | None:
    fits = state.value == request.expected
    if result is None:
        return _write(state, request.value, None) if fits else state
    if fits:
        return _write(state, request.value, result)
    return _read(state, result)


def check_keys(operations: Iterable[Operation]) -> set[bytes]:
    """Check every key by itself, and return the keys that were checked.

    Leave out keys with leases, which vanish without a call.

    Raises:
        Violation: no order explains a key's history, which the message shows.
    """
    histories = by_key(operations)
    for key, history in sorted(histories.items()):
        # A read of unknown outcome says nothing.
        told = [one for one in history if one.is_known or not isinstance(one.request, Get)]
        if not is_linearizable(told, step, Key()):
            raise Violation(f"the history of {key!r} is not linearizable:\n{shown(history)}")
    return set(histories)


def shown(operations: Iterable[Operation]) -> str:
    return "\n".join(
        f"  {one.called:.6f} .. {one.returned:.6f}  client {one.client}: "
        f"{one.request} -> {one.result or 'unknown'}"
        for one in sorted(operations, key=lambda one: one.called)
    )
