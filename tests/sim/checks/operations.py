"""Operations of clients, for histories that are written by hand."""

from tests.sim.checks.history import Event, Operation

K, L = b"k", b"l"


def op(called: float, returned: float, request, result=None, client: int = 1) -> Operation:
    return Operation(client, request, called, returned, result)


def put(revision: int, value: bytes, version: int = 1, key: bytes = K, **fields) -> Event:
    return Event(revision, key, value, fields.pop("create_revision", revision), version, **fields)


def gone(revision: int, key: bytes = K) -> Event:
    return Event(revision, key, None)
