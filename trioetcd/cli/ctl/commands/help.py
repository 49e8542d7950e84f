"""options, version: describe the program."""

from trioetcd.cli.ctl.command import Command, Invocation
from trioetcd.cli.ctl.flags import GLOBAL
from trioetcd.cli.pflag import usage
from trioetcd.wire.version import ETCD_VERSION

API_VERSION = "3.6"


async def show_version(invocation: Invocation) -> None:
    """Print the version in etcdctl's form, which scripts parse."""
    invocation.no_arguments("version command accepts no arguments")
    invocation.session.console.print(
        f"etcdctl version: {ETCD_VERSION}\nAPI version: {API_VERSION}\n{invocation.release_line}"
    )


async def show_options(invocation: Invocation) -> None:
    invocation.no_arguments("options command accepts no arguments")
    invocation.session.console.print(f"Global Flags:\n{usage(GLOBAL)}")


COMMANDS = [
    Command(
        ("options",),
        "Lists the flags that every command takes",
        show_options,
        is_offline=True,
    ),
    Command(
        ("version",),
        "Prints the version of etcdctl that this program is compatible with",
        show_version,
        is_offline=True,
    ),
]
