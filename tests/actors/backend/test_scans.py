"""The cost of a scan when many rows are uncommitted, counted in comparisons."""

from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.buckets import KEY
from trioetcd.actors.backend.engine import MemoryEngine

WAITING = 50_000


class Counted(bytes):
    """A key that counts how often keys are compared or looked up."""

    touched = 0

    def __lt__(self, other: bytes) -> bool:
        Counted.touched += 1
        return bytes.__lt__(self, other)

    def __le__(self, other: bytes) -> bool:
        Counted.touched += 1
        return bytes.__le__(self, other)

    def __gt__(self, other: bytes) -> bool:
        Counted.touched += 1
        return bytes.__gt__(self, other)

    def __ge__(self, other: bytes) -> bool:
        Counted.touched += 1
        return bytes.__ge__(self, other)

    def __eq__(self, other: object) -> bool:
        return bytes.__eq__(self, other)

    def __hash__(self) -> int:
        Counted.touched += 1
        return bytes.__hash__(self)


def revision(number: int) -> bytes:
    return Counted(number.to_bytes(8, "big"))


def touched_by_scan(backend: Backend, start: int, limit: int) -> int:
    Counted.touched = 0
    found = backend.scan(KEY, revision(start), None, limit)
    assert [int.from_bytes(key, "big") for key, _ in found] == list(range(start, start + limit))
    return Counted.touched


def test_a_scan_reads_the_rows_it_returns_and_not_all_uncommitted_ones():
    backend = Backend(MemoryEngine())
    for number in range(WAITING):
        backend.put_row(revision(number), b"v")
    some = touched_by_scan(backend, WAITING // 2, 100)
    assert some < 2000
    backend.engine.begin()
    backend.begin_commit()
    for number in range(WAITING, 2 * WAITING):
        backend.put_row(revision(number), b"v")
    assert touched_by_scan(backend, WAITING // 2, 100) < 3000
    assert touched_by_scan(backend, WAITING - 50, 100) < 3000
    assert touched_by_scan(backend, WAITING + 50, 100) < 3000
