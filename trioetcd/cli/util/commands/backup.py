"""backup list, backup verify, backup restore: the archive that `serve --backup-to` writes."""

import json
import math
import os.path
import re
import time
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from functools import partial
from typing import Any

from trioetcd.actors.backend.buckets import ALARM
from trioetcd.actors.backup.archive import Archive, open_archive
from trioetcd.actors.backup.chain import Chain
from trioetcd.actors.backup.layout import Position, snapshot_at
from trioetcd.actors.backup.own_histories import write_own_histories
from trioetcd.actors.bolt.snapshot_file import file_pieces
from trioetcd.actors.cluster.member import cluster_id
from trioetcd.actors.wal.disk import Disk, RealDisk, write_file
from trioetcd.cli.errors import CommandFailed, Misused
from trioetcd.cli.formatting import Table, unsupported_format
from trioetcd.cli.moments import Ago, format_time, parse_time
from trioetcd.cli.pflag import Flag, Parsed
from trioetcd.cli.util.archive_clocks import age, covered_until, time_of
from trioetcd.cli.util.archive_histories import (
    broken_promises,
    is_restored,
    named_history,
    shown_end,
    stopped_histories,
)
from trioetcd.cli.util.archive_points import (
    Moment,
    PointRequest,
    Restored,
    describe,
    explained,
    restored,
)
from trioetcd.cli.util.command import Command, Invocation
from trioetcd.cli.util.commands.snapshot import RESTORE, checked_task, reserving, restore_file
from trioetcd.cli.util.interrupts import unwinding_on_signals
from trioetcd.cli.util.step_progress import StepProgress
from trioetcd.server.offline.archive_replay import open_replay
from trioetcd.server.offline.restore import check_task
from trioetcd.server.offline.revision_jump import BUMP, revision_by_clock
from trioetcd.server.offline.scratch import scratch_directory
from trioetcd.wire.go import BadValue, parse_days, show_size

HISTORY = {"history": Flag("", "Id of the timeline to use, from `backup list`", may_be_empty=False)}
KEY_FILE = {"backup-key-file": Flag("", "The file with the key of an encrypted archive")}
PROMISES = {
    "max-age": Flag("", "Fail if the archive is more than this far behind the present, such as 5m"),
    "retired": Flag(
        (), "Ids of timelines that --max-age ignores, because their clusters no longer exist"
    ),
    "since": Flag("", "Accept gaps before this time (default: none within the retention)"),
}
POINT = {
    "at": Flag("", "Restore this time: 2026-01-02T03:04:05Z, or 10m-ago (default: the latest)"),
    "revision": Flag(0, "Restore the state at this revision (default: the latest)"),
    "output": Flag("", "Write a snapshot file instead of a data directory"),
    "skip-hash-check": Flag(False, "Ignored: the files of an archive are always checked"),
    "bump-revision": Flag(
        0,
        "How much to increase the revision; 0 keeps the revision and the history (default: "
        "enough to exceed any revision that clients have seen)",
    ),
}


def _url(invocation: Invocation, command: str, formats: tuple[str, ...]) -> str:
    url = invocation.only_argument(f"backup {command} requires exactly one argument, the archive")
    if invocation.format not in formats:
        raise unsupported_format(invocation.format)
    return url


def _chains(archive: Archive, parsed: Parsed) -> list[Chain]:
    name = parsed.text("history")
    return [named_history(archive.chains(skip_newer=True), name)] if name else archive.chains()


# -- list


def run_list(invocation: Invocation) -> None:
    url = _url(invocation, "list", ("simple", "table", "json"))
    with explained():
        archive = open_archive(url, None, StepProgress().note)
        histories = list(map(_described, _chains(archive, invocation.parsed)))
    if invocation.format == "json":
        invocation.print(json.dumps({"histories": histories}) + "\n")
    elif invocation.format == "table":
        columns = ("history", "state", "from revision", "to revision", "from", "to")
        rows = [[one["id"], *_cells(span)] for one in histories for span in one["spans"]]
        invocation.print(Table(columns, rows).draw())
    else:
        invocation.print("".join(f"{line}\n" for one in histories for line in _lines(one)))


def _described(chain: Chain) -> dict[str, Any]:
    return {
        "id": chain.history.id,
        "clusterId": f"{chain.history.cluster_id:x}",
        "keyId": chain.history.key_id,
        "files": len(chain.files),
        "bytes": sum(chain.stored[file.name].size for file in chain.files),
        "spans": list(_spans(chain)),
    }


def _spans(chain: Chain) -> Iterator[dict[str, Any]]:
    """The parts of a history: restorable ones, gaps, and those for which a file is missing."""

    def span(state: str, first: Position, last: Position, **more: object) -> dict[str, Any]:
        times = time_of(chain, first), time_of(chain, last)
        if state == "restorable":
            times = times[0], max(times[0], covered_until(chain, last))
        start, end = (
            {"revision": one.revision, "time": format_time(when)}
            for one, when in zip((first, last), times, strict=True)
        )
        return {"state": state, "from": start, "to": end, **more}

    before = None
    for stretch in chain.stretches:
        first = stretch.snapshots[0].end if stretch.snapshots else stretch.end
        if stretch.missing:
            yield span("missing", stretch.missing.start, first, file=stretch.missing.name)
        elif before is not None:
            yield span("gap", before, first if stretch.snapshots else stretch.start)
        if stretch.snapshots:
            yield span("restorable", first, stretch.end, snapshots=len(stretch.snapshots))
        elif not stretch.missing:
            yield span("no snapshot", stretch.start, first, file=snapshot_at(stretch.start).name)
        before = stretch.end
    if lost := chain.lost_end:
        yield span("missing", lost.start, lost.end, file=lost.name)


def _cells(span: dict[str, Any]) -> list[str]:
    first, last = span["from"], span["to"]
    return [
        span["state"],
        str(first["revision"]),
        str(last["revision"]),
        first["time"],
        last["time"],
    ]


def _lines(history: dict[str, Any]) -> Iterator[str]:
    key = f", encrypted with key {history['keyId']}" if history["keyId"] else ""
    yield (
        f"history {history['id']} of cluster {history['clusterId']}: {history['files']} files, "
        f"{show_size(history['bytes'])}{key}"
    )
    for span in history["spans"]:
        state, first, last, since, until = _cells(span)
        file = f": {span['file']}" if "file" in span else ""
        yield f"  {state:<11} revisions {first} to {last}, {since} to {until}{file}"


# -- verify


def run_verify(invocation: Invocation) -> None:
    url, parsed = _url(invocation, "verify", ("simple", "json")), invocation.parsed
    max_age, since = _max_age(parsed), _since(parsed)
    with unwinding_on_signals(), explained(), closing(StepProgress()) as progress:
        archive = open_archive(url, parsed.text("backup-key-file"), progress.note)
        chains = _chains(archive, parsed)
        stopped = _stopped(chains, max_age, parsed.words("retired"))  # first: a replay takes time
        results = [_verified(archive, chain, since, progress) for chain in chains]
    for chain, result in zip(chains, results, strict=True):
        result["faults"] += [stopped[chain]] if chain in stopped else []
    faults = [fault for result in results for fault in result["faults"]]
    if invocation.format == "json":
        invocation.print(json.dumps({"ok": not faults, "histories": results}) + "\n")
    else:
        line = (
            "history {id}: checked {snapshots} snapshots, {entries} entries and {hashes} hashes\n"
        )
        invocation.print("".join(line.format(**result) for result in results))
    if faults:
        raise CommandFailed("\n       ".join(faults))
    if invocation.format == "simple":
        invocation.print(f"{archive.destination.url} is whole\n")


def _stopped(chains: list[Chain], max_age: float, retired: tuple[str, ...]) -> dict[Chain, str]:
    live = [chain for chain in chains if {chain.history.id, chain.history.name}.isdisjoint(retired)]
    if not live:
        raise CommandFailed("--retired names every history, so the archive has no active backup")
    stopped = stopped_histories(chains, max_age) if max_age < math.inf else ()
    return {chain: message for chain, message in stopped if chain in live}


def _max_age(parsed: Parsed) -> float:
    try:
        return parse_days(parsed.text("max-age")) if "max-age" in parsed.given else math.inf
    except BadValue as error:
        raise Misused(f"--max-age: {error}") from error


def _since(parsed: Parsed) -> float:
    if "since" not in parsed.given:
        return -math.inf
    since = parse_time(parsed.text("since"))
    return time.time() - since.seconds if isinstance(since, Ago) else since.unix_seconds


def _verified(
    archive: Archive, chain: Chain, since: float, progress: StepProgress
) -> dict[str, Any]:
    result = {"id": chain.history.id, "snapshots": 0, "entries": 0, "hashes": 0}
    try:
        with explained(), open_replay(archive, chain, progress) as replay:
            broken = list(broken_promises(archive, chain, since))
            report = replay.verify()
    except CommandFailed as error:  # such as a wrong key; other histories may have this one
        return result | {"faults": [error.text]}
    return result | vars(report) | {"faults": [*map(describe, report.faults), *broken]}


# -- restore


def run_restore(invocation: Invocation) -> None:
    parsed = invocation.parsed
    url = _url(invocation, "restore", ("simple",))
    request = PointRequest(
        url, _moment(parsed), parsed.text("backup-key-file"), parsed.text("history")
    )
    if "output" in parsed.given:
        _restore_to_file(invocation, request)
        return
    task = checked_task(invocation)
    members = [member.id for member in check_task(task, invocation.disk)]
    if len(members) > 1 and isinstance(request.moment, Ago):
        raise Misused(
            f"--at {parsed.text('at')} is relative, so each member would restore a different "
            "point: restore one member with only itself in --initial-cluster and start the others "
            "with --join and empty data directories, or give every member the same --revision"
        )
    with (
        unwinding_on_signals(),
        reserving(invocation, task),
        explained(),
        scratch_directory() as directory,
    ):
        file = f"{directory}/snapshot.db"
        with (
            closing(StepProgress()) as progress,
            restored(request, progress.note, progress) as found,
        ):
            bump, history = _bump(found, members, task.bump_revision), found.chain.history.id
            revision = _write_snapshot(found, RealDisk(fsync=False), file, progress)
        record = partial(_record_ancestor, invocation.disk, found.chain.ancestor, progress)
        restore_file(invocation, replace(task, snapshot=file, bump_revision=bump), record)
    invocation.print(
        f"restored revision {revision} of history {history} to {task.data_dir}, which begins at "
        f"revision {revision + bump}\n"
    )
    if len(members) > 1:
        progress.note("restore the same point on every member before you start any of them")


def _bump(found: Restored, members: list[int], given: int | None) -> int:
    """By how much the revision grows, to lie above all that clients may have seen.

    An earlier attempt may have served clients without reaching the archive, so the time decides.
    Members that restore separately must agree, so for them only the archive does.
    """
    revision = found.offline.state.store.revision
    newest = max((one.lost_end or one.files[-1]).end.revision for one in found.chains)
    if given is not None:
        if given and revision + given <= newest:
            raise CommandFailed(
                f"clients may have seen revision {newest}: raise --bump-revision above "
                f"{newest - revision}, or leave it out"
            )
        return given
    if len(members) == 1:
        for chain in found.chains:
            if age(chain) is None:
                raise CommandFailed(
                    f"this machine's clock ({format_time(time.time())}) is before the archive's "
                    f"end, {shown_end(chain, chain.head)}, so revisions of an earlier restore "
                    "could be reused: set the clock, or give a --bump-revision large enough to "
                    "exceed every revision that clients have seen"
                )
        by_clock = revision_by_clock(time.time())
        # No margin: a cluster that began by the clock stays behind it.
        return (by_clock if by_clock > max(newest, BUMP) else newest + BUMP) - revision
    histories = [chain.history for chain in found.chains]
    for chain in found.chains[histories.index(found.chain.history) + 1 :]:
        if chain.history.cluster_id == cluster_id(members) and is_restored(chain):
            raise CommandFailed(
                "members with these names and this token were already restored, and wrote history "
                f"{chain.history.id}: add this member to their cluster with --join and --replace, "
                "or restore all members with a new --initial-cluster-token, which gives up the "
                "writes of that history"
            )
    # In whole steps, so that the result stays the same while the old cluster writes on.
    return BUMP * math.ceil((newest - revision) / BUMP + 0.5)


def _record_ancestor(disk: Disk, ancestor: int | None, progress: StepProgress, wal: str) -> None:
    try:
        write_own_histories(disk, wal, set(), ancestor=ancestor)
    except OSError as error:
        progress.note(
            "failed to record which history was restored, so later commands will need --history: "
            f"{error}"
        )


def _restore_to_file(invocation: Invocation, request: PointRequest) -> None:
    parsed, disk = invocation.parsed, invocation.disk
    path = parsed.text("output")
    if unused := sorted(parsed.given & RESTORE.keys()):
        raise Misused(f"--output writes a snapshot file; give --{unused[0]} to `snapshot restore`")
    if not os.path.isdir(os.path.dirname(path) or ".") or os.path.isdir(path or "."):
        raise CommandFailed(f"--output {path}: give the name of a file in an existing directory")
    with closing(StepProgress()) as progress, restored(request, progress.note, progress) as found:
        revision, history = _write_snapshot(found, disk, path, progress), found.chain.history.id
    invocation.print(f"saved revision {revision} of history {history} at {path}\n")


def _moment(parsed: Parsed) -> Moment:
    if {"at", "revision"} <= parsed.given:
        raise Misused("give --at or --revision, not both")
    if "revision" in parsed.given:
        return parsed.number("revision")
    text = parsed.text("at")
    if re.fullmatch("[0-9]{1,11}", text):
        raise Misused(
            f"--at takes a time; for a revision, give --revision {text}; for Unix seconds, --at "
            f"{format_time(int(text))}"
        )
    return parse_time(text) if "at" in parsed.given else None


def _write_snapshot(found: Restored, disk: Disk, path: str, progress: StepProgress) -> int:
    """Returns the snapshot's revision."""
    revision = found.offline.state.store.revision
    for row in found.offline.state.alarms.get():  # of the old members; etcdutl would keep them
        found.offline.rows.delete(ALARM, row)
    engine = found.offline.free_state()
    total = engine.size_in_use()

    def shown(pieces: Iterator[bytes]) -> Iterator[bytes]:
        done = 0
        for piece in filter(None, pieces):
            done += len(piece)
            progress("writing the snapshot", min(done, total), total)
            yield piece

    with closing(engine.snapshot()) as snapshot:
        write_file(disk, path, f"{path}.part", shown(file_pieces(snapshot)))
    return revision


COMMANDS = [
    Command(
        ("backup", "list"),
        "Shows the ranges of time and revision that a backup archive can restore",
        run_list,
        "<URL>",
        flags=HISTORY | {"backup-key-file": Flag("", "Ignored: listing needs no key")},
    ),
    Command(
        ("backup", "verify"),
        "Verifies that a backup archive can restore every point within its retention",
        run_verify,
        "<URL>",
        flags=HISTORY | KEY_FILE | PROMISES,
    ),
    Command(
        ("backup", "restore"),
        "Restores a point of a backup archive to a data directory or a snapshot file",
        run_restore,
        "<URL> [--at TIME | --revision N]",
        flags=RESTORE | POINT | HISTORY | KEY_FILE,
    ),
]
