"""The text of `trioetcd version`, in a module that is quick to import."""

from platform import machine, python_version

from trioetcd.wire.support import portability
from trioetcd.wire.version import ETCD_VERSION, RELEASE


def version_text() -> str:
    """The output of `--version`, in etcd's form, which scripts parse."""
    return (
        f"etcd Version: {ETCD_VERSION}\nGit SHA: trioetcd {RELEASE}\n"
        f"Go Version: none (Python {python_version()})\n"
        f"Go OS/Arch: {portability.NAME}/{machine()}\n"
    )
