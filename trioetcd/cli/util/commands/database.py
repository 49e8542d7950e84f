"""defrag, hashkv: commands on a member's database.

Source: etcd etcdutl/etcdutl/defrag_command.go, hashkv_command.go, printer.go.
"""

import json
import sys
import time

from trioetcd.actors.backend.defragmenter import log_defragmented, log_defragmenting
from trioetcd.actors.backend.engine import Engine
from trioetcd.actors.bolt.reader import BoltCorrupt
from trioetcd.actors.mvcc.hash import KVHash
from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.formatting import Table, binary_size, unsupported_format
from trioetcd.cli.log_output import LineLog
from trioetcd.cli.pflag import Flag
from trioetcd.cli.util.command import Command, Invocation
from trioetcd.cli.util.data_dir import as_snapshot, opened
from trioetcd.cli.util.read_progress import with_read_progress
from trioetcd.server.offline.key_hash import hash_keys, load_snapshot
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.net.network import reason


def defrag(invocation: Invocation) -> None:
    """Copy the database without its free pages, and replace it by the copy."""
    invocation.no_arguments("defrag command takes no arguments")
    with opened(invocation.disk, invocation.required("data-dir"), deletes_leftovers=True) as found:
        log, began = LineLog([sys.stderr], as_json=False), time.monotonic()
        sizes = log_defragmenting(found.engine, found.path, log)
        try:
            found.engine.defragment()
            found.engine.swap()
            found.engine.sync_swap()
        except OSError as error:
            raise CommandFailed(
                f"Failed to defragment etcd data[{found.path}] ({error})"
            ) from error
        log_defragmented(found.engine, found.path, sizes, time.monotonic() - began, log)
        after = found.engine.size()
    invocation.print(
        f"Finished defragmenting etcd data[{invocation.parsed.text('data-dir')}]: "
        f"{binary_size(sizes[0])} before, {binary_size(after)} now\n"
    )


def hashkv(invocation: Invocation) -> None:
    path = invocation.parsed.text("data-dir")
    if path:
        invocation.no_arguments("hashkv takes a file or --data-dir, not both")
        with opened(invocation.disk, path) as found:
            _show(invocation, _hash(found.engine, invocation.parsed.number("rev")))
        return
    path = invocation.only_argument("hashkv requires exactly one argument")
    with as_snapshot(path) as file:
        _show(invocation, _hash(_load(invocation, file), invocation.parsed.number("rev")))


def _load(invocation: Invocation, path: str) -> Engine:
    """The rows of a snapshot file, in memory.  Raises CommandFailed."""
    try:
        source = with_read_progress(invocation.disk).open(path)
    except OSError as error:
        raise CommandFailed(f"stat {path}: {reason(error)}") from error
    try:
        return load_snapshot(source)
    except BoltCorrupt as error:
        raise CommandFailed(str(error)) from error
    except OSError as error:  # reading fails, not opening, if the path is a directory
        raise CommandFailed(f"read {path}: {reason(error)}") from error
    finally:
        source.close()


def _hash(engine: Engine, revision: int) -> KVHash:
    """Raises CommandFailed."""
    try:
        return hash_keys(engine, revision)
    except EtcdError as error:
        raise CommandFailed(str(error).removeprefix("etcdserver: ")) from error


def _show(invocation: Invocation, found: KVHash) -> None:
    names = ("hash", "hashRevision", "compactRevision")
    values = (found.value, found.revision, found.compact_revision)
    match invocation.format:
        case "json":
            text = json.dumps(dict(zip(names, values, strict=True)), separators=(",", ":")) + "\n"
        case "fields":
            labels = ("Hash", "Hash revision", "Compact revision")
            text = "".join(
                f'"{label}" : {value}\n' for label, value in zip(labels, values, strict=True)
            )
        case "table":
            columns = ("hash", "hash revision", "compact revision")
            text = Table(columns, [tuple(map(str, values))]).draw()
        case "simple":
            text = ", ".join(map(str, values)) + "\n"
        case style:
            raise unsupported_format(style)
    invocation.print(text)


COMMANDS = [
    Command(
        ("defrag",),
        "Defragments the database of a stopped member",
        defrag,
        "--data-dir {data dir}",
        flags={"data-dir": Flag("", "Required. The data directory of the member")},
    ),
    Command(
        ("hashkv",),
        "Prints the KV history hash of a given file, or of a data directory",
        hashkv,
        "<filename>",
        flags={
            "rev": Flag(0, "maximum revision to hash (default: latest revision)", kind="uint"),
            "data-dir": Flag("", "A data directory of trioetcd, in place of a file"),
        },
    ),
]
