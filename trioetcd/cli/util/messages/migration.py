"""What `migrate` says about a member that it cannot convert, and what to do about it."""

from collections.abc import Iterator
from contextlib import contextmanager

from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.util.messages import data_dir
from trioetcd.server.offline.migration import errors

_NEW_SNAPSHOT = "then restart etcd with --snapshot-count=1, put two keys and stop it"


@contextmanager
def explained() -> Iterator[None]:
    """Raise the errors of a conversion, and those of its data directory, as CommandFailed."""
    try:
        with data_dir.explained():
            yield
    except errors.CannotMove as error:
        raise CommandFailed(describe(error)) from error


def describe(error: errors.CannotMove) -> str:
    return (
        _describe_files(error)
        or _describe_move_to_trioetcd(error)
        or _describe_move_to_etcd(error)
        or str(error)
    )


def _describe_files(error: errors.CannotMove) -> str | None:
    match error:
        case errors.NoLog():
            return f"{error}: if the member runs with --wal-dir, pass the same flag to this command"
        case errors.LogAtMountPoint():
            return (
                f"{error}: while the member is stopped, move the log's files into a subdirectory "
                "and set --wal-dir to that directory, or replace the member with a new one if the "
                "other members have a leader"
            )
        case errors.NotSetAside(directory=directory, replacement=replacement):
            return (
                f"{error}: put {directory} back and repeat this command; if it is lost, move "
                f"{replacement} away, because the member has no data to convert"
            )
        case errors.FileLost():
            return (
                f"{error}; if the other members have a leader, remove this member, and add it "
                "again with an empty data directory; otherwise keep its files"
            )
        case errors.LogDoesNotContinue():
            return f"{error}: start the member once more, let it catch up, and stop it with SIGTERM"
        case errors.UncommittedTail():
            return (
                f"{error}: convert only the member with the highest term and index, with an "
                "--initial-cluster that lists no other member; then start it, and start each "
                "other member with an empty data directory and --join"
            )
    return None


def _describe_move_to_trioetcd(error: errors.CannotMove) -> str | None:
    match error:
        case errors.V2KeysInSnapshot():
            return f"{error}; {_NEW_SNAPSHOT}, so that it saves a new snapshot"
        case errors.V2KeysInLog(request=request):
            return (
                f"the log holds requests for keys of the v2 API ({request}), which trioetcd cannot "
                "keep: stop the programs that use that API, start etcd, list the remaining keys "
                "with `ETCDCTL_API=2 etcdctl ls --recursive --sort`, write those that are needed "
                f"with the v3 API, and remove them all; {_NEW_SNAPSHOT}, so that a snapshot "
                "replaces the old log entries"
            )
    return None


def _describe_move_to_etcd(error: errors.CannotMove) -> str | None:
    match error:
        case errors.UnappliedLog():
            return (
                f"{error}: start the member once more with trioetcd, wait until it has caught up, "
                "stop it with SIGTERM, and repeat this command"
            )
        case errors.HasQuotas():
            return (
                f"{error}: start the member, remove them with `trioetcd ctl quota remove`, stop "
                "it, and repeat this command"
            )
        case errors.HasReplicas():
            return (
                f"{error}: start the member, remove the replicas with `trioetcd ctl member "
                "remove`, stop the member, and repeat this command"
            )
        case errors.MalformedVersion():
            return f"--target-version: {error}; use 3.4, 3.5, 3.6 or 3.7"
        case errors.UnsupportedVersion(version=version):
            return f"--target-version {version}: only versions 3.4 to 3.7 are supported"
        case errors.NeedsDowngrade(target=target):
            return (
                f"{error}: while the cluster is running, use `trioetcd ctl downgrade enable "
                f"{target}`, then start each member with --reported-version={target}.0; or, if "
                "you have stopped all members to migrate them back together, repeat this command "
                "with --force"
            )
    return None
