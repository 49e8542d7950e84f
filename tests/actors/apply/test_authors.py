"""The record of who made each revision."""

from trioetcd.actors.apply import authors as module
from trioetcd.actors.apply.authors import Author, Authors


def test_a_revision_belongs_to_the_last_user_who_was_noted_for_it():
    authors = Authors(4)
    for revision, user in ((6, "refused"), (6, "alice"), (7, "alice"), (8, "root"), (10, "")):
        authors.note_user(revision, user)
    authors.note_lease_end(8, 77)
    assert [authors.of(revision) for revision in range(4, 11)] == [
        None,
        *(Author(user, 0) for user in ("", "alice", "alice")),
        Author("root", 77),
        *(Author(user, 0) for user in ("root", "")),
    ]


def test_a_snapshot_makes_all_earlier_authors_unknown():
    authors = Authors(1)
    authors.note_user(2, "alice")
    authors.begin(9)
    authors.note_user(11, "alice")
    assert [authors.of(revision) for revision in (2, 9, 10, 11)] == [
        None,
        None,
        ("", 0),
        ("alice", 0),
    ]


def test_only_old_compacted_revisions_are_forgotten(monkeypatch):
    monkeypatch.setattr(module, "KEPT_ITEMS", 3)
    users, leases = Authors(0), Authors(0)
    for revision in range(1, 21):
        users.note_user(revision, f"u{revision}")
        leases.note_lease_end(revision, revision)
    users.compact(10)
    leases.compact(10)
    assert [users.of(n) for n in range(1, 21)] == [None] * 6 + [(f"u{n}", 0) for n in range(7, 21)]
    assert [leases.of(n) for n in range(1, 21)] == [None] * 6 + [("", n) for n in range(7, 21)]
