"""The history that every setup receives, and what follows from it.  No product code is used."""

from typing import NamedTuple

type Changes = dict[str, str | None]  # None deletes a key

PERMITTED = "app/"
DATA = "app/data/"  # is only read
HOT, LARGE, GONE = f"{DATA}hot", f"{DATA}large", f"{DATA}gone"
# Each program writes to keys of its own, which all have the same history.  The first two
# names are equally long, so that the two releases print the same sizes.
PROGRAMS = ("current", "control", "trio", "asyncio", "blocking")
PAGE = 1000  # revisions in a message of etcd's watch, and keys in a page of our commands


class Version(NamedTuple):
    key: str
    revision: int
    value: str | None


def own_prefix(program: str) -> str:
    return f"app/{program}/keys/"


def _for_each_program(changes: Changes) -> Changes:
    return {own_prefix(one) + key: value for one in PROGRAMS for key, value in changes.items()}


def _large(letter: str, size: int) -> str:
    return (letter * 999 + "\n") * (size // 1000)


HISTORY: list[Changes] = []  # one transaction for each revision from 2 on


def _append(*transactions: Changes) -> int:
    HISTORY.extend(transactions)
    return len(HISTORY) + 1


EARLY = _append({HOT: "first", GONE: "first", f"{DATA}early": "1", f"{DATA}constant": "ä\t1"})
COMPACTED = _append({HOT: "second"}, {f"{DATA}early": None})
MIDDLE = _append(_for_each_program(dict.fromkeys(["a", "b", "c/1", "c/2", "u/1", "u/2"], "old")))
_append(*({LARGE: _large(letter, 600_000)} for letter in "abc"), {LARGE: None})
_append(*({f"{DATA}wide/{n}": _large(str(n), 100_000)} for n in range(3)))
_append(*({f"{DATA}many/{n:02}{m:02}": str(m) for m in range(100)} for n in range(11)))
_append({GONE: None}, {GONE: "second"}, {LARGE: _large("d", 1_100_000)})
LATE = _append(*({HOT: str(n)} for n in range(PAGE + 20)))
_append(_for_each_program({"u/1": "new", "u/2": None, "u/3": "new", "v/1": "new"}))
_append({f"{DATA}many/0007": None, f"{DATA}many/1099": "new"}, {f"{DATA}brief": "1"})
# The last changes of the prefix leave no key behind, and are not the last ones of the store.
LAST = _append({GONE: None}, {f"{DATA}brief": None}, {"other/key": "1"})


def versions(prefix: str, after: int = 0, until: int = LAST) -> list[Version]:
    return [
        Version(key, revision, value)
        for revision, changes in enumerate(HISTORY, 2)
        for key, value in changes.items()
        if after < revision <= until and key.startswith(prefix)
    ]


def last_changes(prefix: str, after: int = 0, until: int = LAST) -> list[Version]:
    return sorted({one.key: one for one in versions(prefix, after, until)}.values())


def keys_at(prefix: str, revision: int = LAST) -> list[Version]:
    return [one for one in last_changes(prefix, 0, revision) if one.value is not None]


def kept_versions(prefix: str, *, is_compacted: bool) -> list[Version]:
    oldest = COMPACTED if is_compacted else 0
    return keys_at(prefix, oldest) + versions(prefix, oldest)


def differences(prefix: str, revision: int) -> list[tuple[Version | None, Version | None]]:
    """The keys that have changed since a revision, as they were and as they are."""
    old, new = ({one.key: one for one in keys_at(prefix, at)} for at in (revision, LAST))
    pairs = [(old.get(key), new.get(key)) for key in sorted(old | new)]
    return [(before, after) for before, after in pairs if before != after]
