"""salvage: saves what is readable of a damaged member as a snapshot, and says what is in doubt."""

import errno
import json
import os.path
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from trioetcd.actors.backend.database_link import HOW_TO_USE, spares
from trioetcd.actors.backend.engine import Engine
from trioetcd.actors.backend.lmdb_engine import FILE_NAME, LMDBEngine
from trioetcd.actors.backend.lmdb_files import DAMAGED_SUFFIX
from trioetcd.actors.bolt.snapshot_file import file_pieces
from trioetcd.actors.wal.disk import Disk, write_file
from trioetcd.cli.errors import CommandFailed, Exit
from trioetcd.cli.formatting import unsupported_format
from trioetcd.cli.pflag import Flag
from trioetcd.cli.util.command import Command, Invocation
from trioetcd.cli.util.commands.verify import TIMING
from trioetcd.cli.util.data_dir import is_go, listed, locked, places
from trioetcd.cli.util.interrupts import unwinding_on_signals
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.integrity.database_fit import why_unfit
from trioetcd.server.integrity.rebuild import CannotRebuild, require_whole_log
from trioetcd.server.offline.salvage import Salvaged, Salvager

MAX_DOUBTS = 50  # shown as text; JSON has all


def run_salvage(invocation: Invocation) -> None:
    path = invocation.only_argument("salvage requires exactly one argument, a data directory")
    output, disk = invocation.required("output"), invocation.disk
    if invocation.format not in ("simple", "json"):
        raise unsupported_format(invocation.format)
    if os.path.lexists(output):
        raise CommandFailed(f"{output} exists")
    with unwinding_on_signals(), _stopped(disk, path), _scratch(output) as new_engine:
        fitting, unread = _spare_databases(invocation, path)
        found = _salvager(invocation, path, fitting, new_engine).salvage()
        if not found.index and found.revision <= 1:
            raise CommandFailed("; ".join([f"nothing in {path} is readable", *unread]))
        if found.doubts:
            found.doubts[:0] = unread
        with closing(found.engine.snapshot()) as snapshot:
            write_file(disk, output, f"{output}.part", file_pieces(snapshot))
    _report(invocation, found, output)


def _salvager(
    invocation: Invocation, path: str, fitting: list[str], new_engine: Callable[[], Engine]
) -> Salvager:
    disk, parsed = invocation.disk, invocation.parsed
    snap, wal = places(path, parsed.text("wal-dir"))
    is_etcd = is_go(disk, path)
    names = [name for name in (FILE_NAME, FILE_NAME + DAMAGED_SUFFIX) if name in listed(disk, snap)]
    if is_etcd or not (names or listed(disk, wal) or spares(disk, snap)):
        raise CommandFailed(f"{path} is not a trioetcd data directory")
    settings = NodeSettings(
        election_timeout=parsed.number("election-timeout") / 1000,
        heartbeat_interval=parsed.number("heartbeat-interval") / 1000,
    )
    databases = [f"{snap}/{name}" for name in names] + fitting
    return Salvager(disk, databases, wal, f"{path}/member/log-end", settings, new_engine)


def _spare_databases(invocation: Invocation, path: str) -> tuple[list[str], list[str]]:
    """The spares that a startup would use, and doubts about the others, which may be foreign."""
    disk, (snap, wal) = invocation.disk, places(path, invocation.parsed.text("wal-dir"))
    fitting, doubts = [], []
    for spare in () if is_go(disk, path) else spares(disk, snap):
        if why := why_unfit(disk, spare, wal):
            doubts.append(f"{spare} was not read ({why}): {HOW_TO_USE}")
            continue
        try:
            require_whole_log(disk, wal, snap)
        except CannotRebuild:
            fitting.append(spare)
    return fitting, doubts


@contextmanager
def _stopped(disk: Disk, path: str) -> Iterator[None]:
    """Hold the member's lock, unless no member can run: a failing disk is mounted read-only."""
    lock = f"{path}/member/lock"
    with ExitStack() as stack:
        try:
            if os.path.exists(lock):
                stack.enter_context(locked(disk, lock, path))
        except CommandFailed as error:
            if getattr(error.__cause__, "errno", 0) != errno.EROFS:
                raise
        yield


@contextmanager
def _scratch(output: str) -> Iterator[Callable[[], Engine]]:
    """Yield a function that makes an empty database next to `output`, in place of the last."""
    with ExitStack() as last:

        def new_engine() -> Engine:
            last.close()
            made = TemporaryDirectory(prefix="salvage-", dir=os.path.dirname(output) or ".")
            directory = Path(last.enter_context(made))
            return last.enter_context(closing(LMDBEngine(directory, fsync=False)))

        yield new_engine


def _report(invocation: Invocation, found: Salvaged, output: str) -> None:
    """Raises CommandFailed if there are doubts."""
    doubts = found.doubts
    if invocation.format == "json":
        shown = {"ok": not doubts, "revision": found.revision, "index": found.index}
        invocation.print(json.dumps({**shown, "term": found.term, "doubts": doubts}) + "\n")
    else:
        position = f"log entry {found.index} of term {found.term}"
        lines = [f"saved revision {found.revision}, at {position}, as {output}"]
        lines += [f"in doubt: {doubt}" for doubt in doubts[:MAX_DOUBTS]] or ["nothing is in doubt"]
        if len(doubts) > MAX_DOUBTS:
            lines.append(f"in doubt: {len(doubts) - MAX_DOUBTS} more, which `-w json` shows")
        invocation.print("".join(f"{line}\n" for line in lines))
    if doubts:
        raise CommandFailed(
            f"{output} was written, but its data could not be fully verified; restore it with "
            "`snapshot restore`, and check the items that are reported as in doubt",
            Exit.INVALID_INPUT,
        )


COMMANDS = [
    Command(
        ("salvage",),
        "Saves a damaged member's readable data as a snapshot, and reports what may be "
        "wrong or missing",
        run_salvage,
        "<data dir> --output {file}",
        flags={
            "output": Flag("", "The snapshot file to write"),
            "wal-dir": Flag("", "The directory of the log, if it is not in the data directory"),
            **TIMING,
        },
    )
]
