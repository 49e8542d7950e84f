"""What commands say about a data directory that they cannot use."""

from collections.abc import Iterator
from contextlib import contextmanager

from trioetcd.actors.backend.database_link import HOW_TO_USE
from trioetcd.cli.errors import CommandFailed
from trioetcd.server.offline import errors


@contextmanager
def explained() -> Iterator[None]:
    """Raise the errors of a data directory as CommandFailed."""
    try:
        yield
    except errors.DataDirError as error:
        raise CommandFailed(describe(error)) from error


def describe(error: errors.DataDirError) -> str:
    match error:
        case errors.InsideDataDir(root=root):
            return f"{error}: pass {root}, which contains the folder `member`"
        case errors.EtcdsDatabase():
            return f"{error}: use etcdutl on it, or convert it with `trioetcd util migrate`"
        case errors.MemberRunning():
            return f"{error}; stop the member first"
        case errors.NoUsableDatabase(spares=spares) if spares:
            found = "; ".join(f"{spare} holds a database: {HOW_TO_USE}" for spare in spares)
            return f"{error}; first start the member, which may recover by itself; {found}"
        case errors.NoTemporarySpace():
            return f"{error}; set TMPDIR to a directory with free space for twice the file's size"
    return str(error)
