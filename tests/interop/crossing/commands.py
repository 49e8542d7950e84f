"""The table of commands, in the order in which they run, with the model's results.

In a row, `OWN/` stands for the program's own prefix.  `scenario.py` replaces the other capitals.
"""

import json
import re
from base64 import b64decode
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from tests.interop.crossing import model
from tests.interop.crossing.deployment import HELD, HOLDER
from tests.interop.crossing.model import (
    COMPACTED,
    DATA,
    EARLY,
    GONE,
    HOT,
    LARGE,
    LAST,
    LATE,
    MIDDLE,
    Changes,
    Version,
    keys_at,
)
from tests.interop.crossing.refusals import Needs, refusals
from tests.interop.crossing.setups import Setup


@dataclass
class Row:
    line: str
    expected: object  # the result of `parse`, or a pattern for the output
    parse: Callable[[str], object] = str
    needs: Needs = Needs.NOTHING
    changes: Changes = field(default_factory=dict)  # of the program's own keys
    stdin: str = ""
    is_endless: bool = False  # it is stopped once it has the expected output and changes
    varies: bool = False  # the numbers in its output differ from run to run
    is_repeatable: bool = True  # if not, the other release's run changes its output

    def accepts(self, output: str) -> bool:
        if isinstance(self.expected, re.Pattern):
            return bool(self.expected.search(output))
        return self.parse(output) == self.expected


# Commands that neither read nor change keys, by their first word.  `check` only makes a load, and
# `ui` is a server with tests of its own.
WITHOUT_ROWS = {
    *("actors", "alarm", "auth", "check", "completion", "doctor", "downgrade", "endpoint"),
    "clients",
    *("member", "migrate", "move-leader", "options", "role", "top", "ui", "user", "version"),
}


def rows(setup: Setup) -> list[Row]:
    reading = [*_reads(), *_histories(setup), *_exports()]
    return [*reading, *_writes(), *_imports(setup), *_leases(), *_jobs(), *_maintenance(setup)]


def _reads() -> list[Row]:
    get, now = partial(Row, parse=_listed), keys_at(DATA)
    many = keys_at(f"{DATA}many/")
    size = sum(len(one.key + one.value) for one in many)
    old_versions = len(model.versions(f"{DATA}many/")) - len(many)
    return [
        get(f"get {DATA} --prefix -w json", now, varies=True),
        get(
            f"get {DATA}m --prefix --stream -w json",
            keys_at(f"{DATA}m"),
            needs=Needs.STREAMS,
            varies=True,
        ),
        Row(f"get {HOT} --rev {EARLY}", f"{HOT}\nfirst\n", needs=Needs.OLD_REVISIONS),
        Row(f"get {DATA} --prefix --rev {COMPACTED}", _text(keys_at(DATA, COMPACTED))),
        Row(f"get {DATA} --prefix --limit 2 --order DESCEND", _text(now[:-3:-1])),
        Row(f"get {HOT} --consistency s", _text(keys_at(HOT))),
        Row(f"get {HOT} --at 0s-ago", _text(keys_at(HOT)), needs=Needs.TIMES),
        Row(f"get {GONE}", ""),
        Row("get other/key", "other/key\n1\n", needs=Needs.ROOT),
        Row(f"du {DATA}many/ -w json", (len(many), size, old_versions), _usage, varies=True),
    ]


def _histories(setup: Setup) -> list[Row]:
    def history(key: str, flags: str = "", part: slice = slice(None)) -> Row:
        kept = model.kept_versions(key, is_compacted=setup.state == "compacted")
        return Row(
            f"history {key} -w json {flags}",
            [one[1:] for one in kept[part]],
            _history,
            varies="--who" in flags,
        )

    def diff(revision: int, needs: Needs = Needs.NOTHING) -> Row:
        return Row(
            f"diff {DATA} {revision} now -w json", model.differences(DATA, revision), _pairs, needs
        )

    events = "".join(
        f"{'DELETE' if value is None else 'PUT'}\n{key}\n{value or ''}\n"
        for key, _, value in model.versions(DATA, MIDDLE)
    )
    return [
        *map(history, (HOT, LARGE, GONE, f"{DATA}early", f"{DATA}never")),
        history(HOT, "--limit 40", slice(-40, None)),
        history(GONE, "--limit 3", slice(-3, None)),
        history(LARGE, f"--from-rev {MIDDLE + 2} --to-rev {MIDDLE + 4}", slice(1, 4)),
        history(GONE, "--who"),
        diff(EARLY, Needs.OLD_REVISIONS),
        diff(LATE),
        Row(f"watch {DATA} --prefix --rev {MIDDLE + 1}", events, is_endless=True),
    ]


def _exports() -> list[Row]:
    def changes(prefix: str, since: int, needs: Needs = Needs.NOTHING) -> Row:
        return Row(
            f"export {prefix} --since {since}", model.last_changes(prefix, since), _exported, needs
        )

    return [
        Row(f"export {DATA}", keys_at(DATA), _exported),
        Row(f"export {DATA} --rev {EARLY}", keys_at(DATA, EARLY), _exported, Needs.OLD_REVISIONS),
        changes(DATA, EARLY, Needs.OLD_REVISIONS),
        changes(DATA, COMPACTED),
        changes(DATA, LAST),
        changes(GONE, MIDDLE),
        Row(
            f"export {DATA} --since {MIDDLE} --rev {LATE}",
            model.last_changes(DATA, MIDDLE, LATE),
            _exported,
        ),
    ]


def _writes() -> list[Row]:
    put, delete = partial(Row, needs=Needs.PUT), partial(Row, needs=Needs.WRITE)
    mirrored = {one.key.replace(f"{DATA}wide/", "m/"): one.value for one in keys_at(f"{DATA}wide/")}
    return [
        Row("txn", "SUCCESS\n\nOWN/b\nold\n", stdin='value("OWN/a") = "old"\n\nget OWN/b\n\n\n'),
        put("put OWN/a new --prev-kv", "OK\nOWN/a\nold\n", changes={"a": "new"}),
        put(
            "txn",
            "FAILURE\n\nOK\n",
            stdin='value("OWN/b") = "x"\n\ndel OWN/a\n\nput OWN/b new\n\n',
            changes={"b": "new"},
        ),
        delete("del OWN/c/ --prefix", "2\n", changes={"c/1": None, "c/2": None}),
        put(
            f"undo OWN/u/ --to {MIDDLE} --dry-run", re.compile(r": 1 to \w+, 1 to \w+, 1 to \w+\n")
        ),
        put(
            f"undo OWN/u/ --to {MIDDLE} --yes",
            re.compile(f"back to revision {MIDDLE}: 1 "),
            changes={"u/1": "old", "u/2": "old", "u/3": None},
        ),
        delete(
            f"undo OWN/v/ --to {MIDDLE} --yes", re.compile(": 1 deleted"), changes={"v/1": None}
        ),
        Row(
            "apply - --prune --dry-run",
            re.compile(r"(?s)  - \(hidden.*\n1 to create, 3 to delete\ndigest: "),
            stdin=f"{{prefix: {DATA}wide/, keys: {{new: 1}}}}",  # the digest covers the keys' names
        ),
        put(
            "apply - --prune --yes",
            re.compile(r"\n2 created\n"),
            stdin="{prefix: OWN/y/, keys: {a: no, b: {c: [1]}}}",
            changes={"y/a": "no", "y/b/c": "[1]"},
        ),
        put(
            f"make-mirror DESTINATION --prefix {DATA}wide/ --dest-prefix OWN/m/",
            "",
            changes=mirrored,
            is_endless=True,
        ),
        Row(
            "del OWN/m/ --prefix",
            re.compile(r"^[03]\n"),
            needs=Needs.WRITE,
            changes=dict.fromkeys(mirrored),
        ),
    ]


def _imports(setup: Setup) -> list[Row]:
    full: Changes = {f"i/{number}": "1" for number in range(120)} | {"i/large": "x" * 600_000}
    later: Changes = {"i/0": "2", "i/large": None}
    is_refused = bool(refusals(Needs.PUT, setup)) or None
    real = partial(Row, parse=_fields("new", "changed", "deleted"), needs=Needs.PUT)
    dry = partial(Row, parse=_fields("new", "deleted", "refused"))
    return [
        dry("import - --dry-run -w json", [121, 0, is_refused], stdin=_file("i/", full)),
        dry("import - --dry-run --prune -w json", [0, 1, is_refused], stdin=_file("b", {})),
        dry("import - --dry-run -w json", [0, 0, True], stdin=_file("a", {"a": "foreign"})),
        real("import - -w json", [121, 0, 0], stdin=_file("i/", full), changes=full),
        real("import - --force -w json", [0, 1, 1], stdin=_file("i/", later, 5), changes=later),
        real(
            "import - --force --prune -w json",
            [0, 1, 119],
            stdin=_file("i/", {"i/0": "3"}),
            changes=dict.fromkeys(full) | {"i/0": "3"},
        ),
    ]


def _leases() -> list[Row]:
    return [
        Row("lease list", re.compile(f"{HOLDER:016x}"), varies=True),
        Row("lease timetolive LEASE --keys", re.compile(r"\[OWN/leased\]"), varies=True),
        Row(
            "lease keep-alive LEASE --once",
            "lease LEASE keepalived with TTL(3600)\n",
            needs=Needs.RENEWAL,
        ),
        Row("locks", re.compile(f"^{HELD}/{HOLDER:x} holds: .*$")),
        Row("lease grant 600", re.compile(r"TTL\(600s\)"), needs=Needs.SPACE, varies=True),
        Row(
            "lease revoke LEASE",
            "lease LEASE revoked\n",
            needs=Needs.WRITE,
            changes={"leased": None},
        ),
        Row("lock OWN/lock echo inside", "inside\n", needs=Needs.PUT),
        Row(f"elect --listen {HELD}", f"{HELD}/{HOLDER:x}\nleader\n", is_endless=True),
        Row(
            "elect JOBS/election me",
            re.compile(r"/\w+\nme\n"),
            needs=Needs.PUT,
            is_endless=True,
            varies=True,
        ),
    ]


def _jobs() -> list[Row]:
    def row(line: str, pattern: str, needs: Needs = Needs.NOTHING) -> Row:
        return Row(f"{line} --namespace JOBS/", re.compile(pattern), needs=needs, varies=True)

    return [
        row("queue list", r"mails +0 +0 +0 +1 .*\nspam +0 +0 +0 +1 "),
        row("queue dead mails", r"1 .*no address +letter"),
        row("job-metrics", r'dead.*"mails".* 1\n|"mails".*dead.* 1\n'),
        row("queue requeue mails --all", "^1 requeued", Needs.PUT),
        row("queue put mails letter", "^OK", Needs.PUT),
        row("queue discard spam --all", "^1 discarded", Needs.WRITE),
        row("schedule list", r"^report\n +times: +every"),
        row("schedule show report", r"last success: \d"),
        row("schedule pause report -w json", '"is_paused": ?true', Needs.PUT),
        row("schedule resume weekly -w json", '"is_paused": ?false', Needs.PUT),
        row("schedule run report -w json", '"is_requested": ?true', Needs.PUT),
    ]


def _maintenance(setup: Setup) -> list[Row]:
    quota = partial(Row, needs=Needs.QUOTAS | Needs.ROOT)
    root = partial(Row, needs=Needs.ROOT, varies=True)
    of_the_quota = [
        quota("quota list", re.compile("OWN/a.*1 of 5"), is_repeatable=False),
        quota("quota remove OWN/a", re.compile("removed")),
    ]
    return [
        quota("quota set OWN/a --keys 5", re.compile("1 of 5")),
        *([] if setup.server == "mixed" else of_the_quota),  # there only `set` is always refused
        root("snapshot save saved.db", re.compile("^Snapshot saved at saved.db")),
        Row(
            "compaction REVISION --physical",
            re.compile(r"^compacted revision \d+"),
            needs=Needs.COMPACTION,
            varies=True,
        ),
        root("defrag", re.compile("^Finished defragmenting")),
        root("reclaim", re.compile("compacted|are kept"), is_repeatable=False),
        Row(f"get {DATA} --prefix", _text(keys_at(DATA))),
    ]


# The formats of input and output


def _file(prefix: str, changes: Changes, since: int = 0) -> str:
    head = {"format": "trioetcd-export", "version": 1, "prefix": f"OWN/{prefix}"}
    lines = [head | {"revision": since + 5, "since": since}]
    for key, value in changes.items():
        content = (
            {"deleted": True}
            if value is None
            else {"value": value, "create_revision": 1, "version": 1}
        )
        lines.append({"key": f"OWN/{key}", "mod_revision": since + 5, **content})
    return "".join(json.dumps(one) + "\n" for one in [*lines, {"end": True, "count": len(changes)}])


def _text(keys: list[Version]) -> str:
    return "".join(f"{one.key}\n{one.value}\n" for one in keys)


def _fields(*names: str) -> Callable[[str], list[object]]:
    return lambda output: list(map(json.loads(output).get, names))


def _version(kv: dict[str, Any]) -> Version:
    key, value = (b64decode(kv[name]).decode() for name in ("key", "value"))
    return Version(key, kv["mod_revision"], value)


def _listed(output: str) -> list[Version]:
    return list(map(_version, json.loads(output)["kvs"]))


def _usage(output: str) -> tuple[int, ...]:
    total = json.loads(output)["total"]
    return total["keys"], total["live_bytes"], total["history_revisions"]


def _history(output: str) -> list[tuple[int, str | None]]:
    return [
        (one["revision"], _version(one).value if one["type"] == "PUT" else None)
        for one in json.loads(output)
    ]


def _pairs(output: str) -> list[tuple[Version | None, ...]]:
    return [
        tuple(_version(one[side]) if side in one else None for side in ("before", "after"))
        for one in map(json.loads, output.splitlines())
    ]


def _exported(output: str) -> list[Version]:
    _, *items, end = map(json.loads, output.splitlines())
    assert end == {"end": True, "count": len(items)}
    return sorted(Version(one["key"], one["mod_revision"], one.get("value")) for one in items)
