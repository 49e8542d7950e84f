"""What is measured: stores of a given size, and the commands and programs that run on each."""

from __future__ import annotations

from typing import NamedTuple

SMALL, LARGE = 100, 256 << 10  # bytes of a value


class Step(NamedTuple):
    """A command of `trioetcd`, or `run NAME` for a method in `programs.py`.

    In the line, TOOL stands for "ours" or "etcd", URL for the member, and BEFORE for the revision
    that the latest preparation has noted.  Files are relative to a scratch folder.  The member is
    stopped before the first command of `util`.
    """

    line: str
    has_twin: bool = False  # etcdctl or etcdutl then runs the same line
    streams: bool = False  # it must not need more memory for more keys
    status: int = 0  # -1: any
    until: str = ""  # an endless command is stopped once it has printed this
    until_key: str = ""  # or once it has written this key
    stdin: str = ""
    output: str = "output"  # the file for its standard output
    is_measured: bool = True


def prepare(name: str) -> Step:
    return Step(f"run {name}", is_measured=False)


def both(line: str, **how) -> Step:
    return Step(line, has_twin=True, **how)


class Scene(NamedTuple):
    """Steps that run in their order on one new member."""

    name: str
    counts: dict[int, int]  # the usual count, by the bytes of a value
    steps: list[Step]
    flags: tuple[str, ...] = ()  # of the member


def recipe(name: str, small: int, large: int = 0) -> Scene:
    counts = {SMALL: small, LARGE: large} if large else {SMALL: small}
    return Scene(name, counts, [Step(f"run {name}")])


KEYS = {SMALL: 5000, LARGE: 30}
SCENES = [
    Scene(
        "keys",
        KEYS,
        [
            prepare("keys"),
            both("ctl put other value"),
            both("ctl txn", stdin='value("other") = "value"\n\nget app/ --prefix\n\n\n'),
            both("ctl get app/ --prefix"),
            both("ctl get app/ --prefix -w json"),
            both("ctl get app/ --prefix --keys-only"),
            both("ctl watch app/ --prefix --rev 1", until="app/~last", streams=True),
            Step("ctl export app/", streams=True, output="all.jsonl"),
            Step("ctl export app/ --since 1"),
            Step("run pages", streams=True),
            Step("run cache"),
            Step("ctl du"),
            Step("ctl quota set app/ --keys 10000000"),
            Step("ctl quota list"),
            Step("ctl quota remove app/"),
            prepare("changes"),
            Step("ctl diff app/ BEFORE now", streams=True),
            prepare("deletion"),
            Step("ctl diff app/ BEFORE now -w json", streams=True),
            Step("ctl undo app/ --to BEFORE --yes"),
            Step("ctl del app/ --prefix"),
            Step("ctl import all.jsonl", streams=True),
            Step("ctl import all.jsonl --prune"),
            Step(
                "ctl make-mirror URL --prefix app/ --dest-prefix copy/",
                until_key="copy/~last",
                streams=True,
            ),
        ],
    ),
    Scene(
        "database",
        KEYS,
        [
            prepare("keys"),
            prepare("changes"),
            Step("ctl doctor", status=-1),
            Step("ctl top --once"),
            Step("ctl actors"),
            Step("ctl migrate check", status=-1),
            both("ctl endpoint status"),
            both("ctl endpoint hashkv"),
            both("ctl snapshot save TOOL.db", streams=True),
            Step("ctl compaction BEFORE --physical"),
            both("ctl defrag"),
            Step("ctl reclaim"),
            both("util snapshot status ours.db"),
            both("util snapshot restore ours.db --data-dir TOOL"),
            both("util defrag --data-dir TOOL"),
            Step("util hashkv ours.db"),
            Step("util du ours.db"),
            Step("util verify data-0"),
            Step("util wal dump data-0", streams=True),
            Step("util salvage data-0 --output salvaged.db"),
            Step("util migrate --data-dir data-0 --output migrated.db"),
        ],
    ),
    Scene(
        "backup",
        KEYS,
        [
            prepare("keys"),
            Step("util backup list archive"),
            Step("util backup verify archive"),
            Step("util backup restore archive --data-dir restored"),
        ],
        ("--backup-to=FOLDER/archive",),
    ),
    Scene(
        "versions",
        {SMALL: 1000, LARGE: 20},
        [prepare("versions"), Step("ctl history hot"), Step("ctl history hot --who --limit 5")],
    ),
    Scene("lines", {SMALL: 600}, [prepare("text"), Step("ctl diff texts/ BEFORE now")]),
    Scene(
        "wrong_files",
        {SMALL: 2000},
        [
            prepare("wrong_files"),
            Step("ctl import wrong.json", status=1),
            Step("ctl --profile missing get a", status=1),
        ],
    ),
    Scene(
        "apply",
        {SMALL: 50},
        [
            prepare("desired_state"),
            Step("ctl apply state.yaml --yes"),
            Step("ctl apply state.yaml --dry-run"),
        ],
    ),
    Scene(
        "users",
        {SMALL: 200},
        [
            Step("run users"),
            both("ctl user list"),
            both("ctl role list"),
            both("ctl user add TOOL --no-password"),
            both("ctl role add TOOL"),
            both("ctl role grant-permission TOOL read app/ --prefix"),
            both("ctl user grant-role TOOL TOOL"),
            both("ctl user delete TOOL"),
            Step("ctl role delete shared"),
        ],
    ),
    Scene(
        "leases",
        {SMALL: 200},
        [
            prepare("held_locks"),
            both("ctl lease list"),
            both("ctl lease grant 60"),
            both("ctl lease timetolive 1 --keys"),
            both("ctl lease keep-alive 1 --once"),
            both("ctl lock free true"),
            both("ctl elect vacant elected", until="elected"),
            Step("ctl locks"),
            Step("ctl lease revoke 1"),
        ],
    ),
    Scene(
        "queues",
        {SMALL: 50},
        [prepare("many_queues"), Step("ctl queue list"), Step("ctl job-metrics")],
    ),
    Scene(
        "letters",
        {SMALL: 100, LARGE: 10},
        [
            Step("run queue_dead_letters"),
            Step("ctl queue dead requeued --limit 0"),
            Step("ctl queue requeue requeued --all"),
            Step("ctl queue discard discarded --all"),
            Step("ctl queue put requeued item"),
        ],
    ),
    Scene(
        "schedules",
        {SMALL: 30},
        [
            Step("run schedules"),
            Step("ctl schedule list"),
            *(Step(f"ctl schedule {word} jobs/0") for word in ("show", "pause", "resume", "run")),
        ],
    ),
    recipe("queue_worker", 500, 20),
    recipe("queue_take", 100, 10),
    recipe("queue_ids", 100, 10),
    recipe("queue_consumers", 20),
    recipe("delayed_priorities", 30),
    recipe("settings", 150, 10),
    recipe("stm", 200, 20),
    recipe("presence", 50, 10),
    recipe("lock", 30),
    recipe("read_write_lock", 30),
    recipe("semaphore", 30),
    recipe("leadership", 30, 10),
    recipe("run_as_leader", 30),
    recipe("barrier", 100),
    recipe("double_barrier", 30),
]
