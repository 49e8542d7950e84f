"""help, options, version: describe the program, in etcdctl's layout.

Source: etcd pkg/cobrautl/help.go.
"""

from __future__ import annotations

import textwrap
from collections.abc import Mapping, Sequence

from trioetcd.cli.ctl.command import Command, Invocation
from trioetcd.cli.ctl.flags import global_flags
from trioetcd.cli.pflag import Flag, label
from trioetcd.wire.version import ETCD_VERSION

ABOUT = "A command line client for etcd, and for trioetcd."
API_VERSION = "3.6"


def root_help(tasks: Mapping[str, Sequence[Command]], program: str) -> str:
    width = max(len(command.name) for commands in tasks.values() for command in commands)
    listed = "\n".join(
        f"  {task}:\n{_columns([(one.name, one.short) for one in commands], width)}"
        for task, commands in tasks.items()
    )
    return (
        _section("NAME", f"{program} - {ABOUT}")
        + _section("USAGE", f"{program} [flags]")
        + _section("VERSION", ETCD_VERSION)
        + _section("API VERSION", API_VERSION)
        + f"\nCOMMANDS:\n{listed}"
        + f"\nOPTIONS:\n{options({**global_flags(program), **_help(program)})}\n"
    )


def group_help(group: Command, commands: Sequence[Command], program: str) -> str:
    listed = [(command.path[-1], command.short) for command in commands]
    return (
        _section("NAME", f"{group.name} - {group.short}")
        + _section("USAGE", f"{program} {group.name} {group.usage or '<subcommand>'} [flags]")
        + _section("API VERSION", API_VERSION)
        + f"\nCOMMANDS:\n{_columns(listed)}"
        + f"\nOPTIONS:\n{options({**group.inherited, **_help(group.name)})}"
        + _global_options_hint(program)
    )


def command_help(command: Command, program: str) -> str:
    usage = f"{program} {command.name} {command.usage}".rstrip()
    long = _section("DESCRIPTION", command.long.strip("\n")) if command.long else ""
    own = {**command.inherited, **command.flags, **_help(command.path[-1])}
    return (
        _section("NAME", f"{command.name} - {command.short}")
        + _section("USAGE", f"{usage} [flags]")
        + long
        + f"OPTIONS:\n{options(own)}"
        + _global_options_hint(program)
    )


def _global_options_hint(program: str) -> str:
    return f"\n`{program} options` lists the options that every command takes.\n"


def _help(name: str) -> dict[str, Flag]:
    return {"help": Flag(False, f"help for {name}", "h")}


def _section(title: str, text: str) -> str:
    return f"{title}:\n{textwrap.indent(text, chr(9), lambda _: True)}\n\n"


def options(flags: Mapping[str, Flag]) -> str:
    rows = []
    for name, flag in sorted(flags.items()):
        shown = flag.shown_default
        value = f"[={shown}]" if flag.type == "" else f"={shown}"
        rows.append((label(name, flag) + value, flag.help))
    return _tabbed(rows)


def _columns(rows: Sequence[tuple[str, str]], min_width: int = 0) -> str:
    return _tabbed([("\t" + name, text) for name, text in rows], min_width)


def _tabbed(rows: Sequence[tuple[str, str]], min_width: int = 0) -> str:
    """Columns that are aligned by tabs of width eight, as Go's tabwriter does."""
    plain = [(cell.removeprefix("\t"), cell.startswith("\t"), text) for cell, text in rows]
    width = max(min_width, *(len(cell) for cell, _, _ in plain))
    stop = (width // 8 + 1) * 8
    lines = []
    for cell, indented, text in plain:
        tabs = -(-(stop - len(cell)) // 8)
        lines.append(("\t" if indented else "") + cell + "\t" * tabs + text)
    return "\n".join(lines) + "\n"


async def show_version(invocation: Invocation) -> None:
    """Print the version in etcdctl's form, which scripts parse."""
    invocation.no_arguments("version command accepts no arguments")
    invocation.session.console.print(
        f"etcdctl version: {ETCD_VERSION}\nAPI version: {API_VERSION}\n{invocation.release_line}"
    )


async def show_options(invocation: Invocation) -> None:
    invocation.no_arguments("options command accepts no arguments")
    text = options(global_flags(invocation.program))
    invocation.session.console.print(
        f"The following options can be passed to any command:\n\n{text}"
    )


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
