"""Adding up keys by prefix."""

import tracemalloc

import pytest

from trioetcd.actors.mvcc.usage import DatabaseFile, KeyUsage, Tally, Usage, freed_by_compaction


@pytest.mark.parametrize(
    ("key", "options", "group"),
    [
        (b"/registry/pods/a", {}, (b"/registry/", True)),
        (b"/registry/pods/a", {"depth": 2}, (b"/registry/pods/", True)),
        (b"/registry/pods/a", {"depth": 3}, (b"/registry/pods/", False)),
        (b"/registry/pods/a", {"depth": 0}, (b"", True)),
        (b"/registry/pods/a", {"prefix": b"/registry"}, (b"/registry/pods/", True)),
        (b"/registry/pods/a", {"prefix": b"/reg"}, (b"/registry/", True)),
        (b"flat", {}, (b"", False)),
        (b"///", {}, (b"", False)),
        (b"a::b:c::d", {"separator": b"::", "depth": 2}, (b"a::b:c::", True)),
    ],
)
def test_a_key_is_grouped_by_its_first_levels(key, options, group):
    assert Tally(**options).group_of(key) == group


def test_groups_and_keys_are_ranked():
    live, hot, gone = (
        KeyUsage(b"a/1", 90, 0, 0),
        KeyUsage(b"b/1", 5, 9, 45),
        KeyUsage(b"b/2", 0, 2, 60),
    )
    tally = Tally(top=2)
    tally.add([KeyUsage(b"a/0", 4, 1, 4), live, hot, gone])
    assert tally.groups == [
        ((b"b/", True), Usage(1, 5, 11, 105)),
        ((b"a/", True), Usage(2, 94, 1, 4)),
    ]
    assert tally.total == Usage(3, 99, 12, 109)
    assert (tally.largest, tally.most_rewritten) == ([live, hot], [hot, gone])


def test_memory_does_not_grow_with_the_keys():
    tally = Tally(top=5)
    tracemalloc.start()
    try:
        tally.add(KeyUsage(b"key%d" % n, n, n, n) for n in range(5000))
        assert tracemalloc.get_traced_memory()[0] < 20_000
    finally:
        tracemalloc.stop()


def test_a_database_of_leases_is_not_taken_for_history():
    tally = Tally()
    tally.add([KeyUsage(b"a", 0, 2, 100)])
    assert freed_by_compaction(tally, DatabaseFile(1 << 30, 1 << 30)) < 1000


@pytest.mark.parametrize("in_use", [0, 20_480, 61_440])  # 0: the rows are not committed yet
def test_the_pages_of_an_empty_database_are_not_taken_for_history(in_use):
    tally = Tally()
    tally.add([KeyUsage(b"a", 10, 2, 20)])
    assert freed_by_compaction(tally, DatabaseFile(in_use, in_use)) == tally.total.stored_history
