"""`trioetcd util COMMAND`: finds the command, runs it and returns its exit status.

Commands, flags and messages are etcdutl's where it has them.
Source: etcd etcdutl/ctl.go.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence

from trioetcd.actors.wal.disk import RealDisk
from trioetcd.cli.command import CommandWords
from trioetcd.cli.errors import CommandFailed, Exit
from trioetcd.cli.formatting import FORMATS
from trioetcd.cli.pflag import BadFlags, Flag, HelpAsked, parse_flags, usage
from trioetcd.cli.standard_streams import say
from trioetcd.cli.util.command import Command, Invocation, all_commands, find
from trioetcd.wire.net.network import reason

GLOBAL = {
    "write-out": Flag(
        "simple", "set the output format (fields, json, protobuf, simple, table)", short="w"
    ),
    "timeout": Flag(10.0, "Taken for etcdutl's sake: who works on the files is named at once"),
}
_WORDS = CommandWords(GLOBAL, unknown_take_values=False)


def util(arguments: Sequence[str]) -> int:
    """Run a command and return its exit status."""
    named = _WORDS.find(arguments)
    if not named or named[0] == "help":
        say(_listing("trioetcd util [command]", all_commands()))
        return Exit.OK
    command, within = find(named)
    if command is not None:
        return _run(command, _WORDS.remove(arguments, named[: len(command.path)]))
    if within and len(named) == 1:
        say(_listing(f"trioetcd util {within[0].path[0]} [command]", within))
        return Exit.OK
    unknown = named[1] if within else named[0]
    sys.stderr.write(
        f'Error: unknown command "{unknown}" for "trioetcd util"\n'
        "Run 'trioetcd util --help' for usage.\n"
    )
    return Exit.ERROR


def _listing(how: str, commands: Sequence[Command]) -> str:
    width = max(len(command.name) for command in commands) + 2
    rows = "".join(f"  {command.name:<{width}}{command.short}\n" for command in commands)
    return f"Usage:\n  {how}\n\nAvailable Commands:\n{rows}\nGlobal Flags:\n{usage(GLOBAL)}"


def _run(command: Command, arguments: Sequence[str]) -> int:
    """Run the command with its own arguments and return the exit status."""
    own = f"Flags:\n{usage(command.flags)}\n" if command.flags else ""
    how = f"{command.name} {command.usage}".rstrip()
    text = f"Usage:\n  trioetcd util {how} [flags]\n\n{own}Global Flags:\n{usage(GLOBAL)}"
    assert command.run is not None
    try:
        parsed = parse_flags({**GLOBAL, **command.flags}, arguments)
        if parsed.text("write-out") not in FORMATS:
            raise CommandFailed("unsupported output format", Exit.BAD_FEATURE)
        command.run(Invocation(parsed, RealDisk()))
    except HelpAsked:
        say(f"{command.short}\n\n{text}")
        return Exit.OK
    except BadFlags as error:
        sys.stderr.write(f"Error: {error}\n{text}\n")
        return Exit.ERROR
    except CommandFailed as error:
        sys.stderr.write(f"Error: {error}\n")
        return error.status
    except OSError as error:  # of a disk that is full or broken
        at = f"{error.filename}: " if error.filename else ""
        sys.stderr.write(f"Error: {at}{reason(error)}\n")
        return Exit.ERROR
    return Exit.OK
