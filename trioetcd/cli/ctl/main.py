"""`trioetcd ctl COMMAND`: finds the command, runs it and returns its exit status."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack

import trio

from trioetcd.cli.command import CommandWords
from trioetcd.cli.console import Console
from trioetcd.cli.ctl.command import CATALOG, Command, Invocation, all_commands, find
from trioetcd.cli.ctl.commands.help import PROGRAM, command_help, group_help, root_help
from trioetcd.cli.ctl.endpoints import endpoints_of
from trioetcd.cli.ctl.flags import GLOBAL, variable, with_environment, with_profile
from trioetcd.cli.ctl.session import TIMED_OUT, UNCONNECTED, Session, check_style, error_text
from trioetcd.cli.errors import CommandFailed, Exit
from trioetcd.cli.pflag import BadFlags, Flag, HelpAsked, Parsed, parse_flags
from trioetcd.client.transport.urls import without_password
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.go import go_quote
from trioetcd.wire.net.network import Network
from trioetcd.wire.version import ETCD_VERSION

_WORDS = CommandWords(GLOBAL, unknown_take_values=True)
INTERRUPTED = 130  # exit status that shells give to a program that SIGINT ended


def ctl(arguments: Sequence[str]) -> int:
    """Run a command and return its exit status."""
    try:
        return trio.run(run_ctl, arguments, Console())
    except KeyboardInterrupt:
        return INTERRUPTED


async def run_ctl(
    arguments: Sequence[str], console: Console, network: Network | None = None
) -> int:
    """Run a command inside a Trio program, with output to the console; return its exit status."""
    named = _WORDS.find(arguments)
    if named[:1] == ["help"]:
        arguments = [*_WORDS.remove(arguments, ["help"]), "--help"]
        named = _WORDS.find(arguments)
    command, within = find(named)
    if command is None and named:
        return _unknown(named[0], console)
    if command is None:
        text = root_help(all_commands(), ETCD_VERSION)
        return _print_help(text, GLOBAL, arguments, console)
    if command.run is None:
        group_flags = {**GLOBAL, **command.inherited}
        return _print_help(group_help(command, within), group_flags, arguments, console)
    flags = {**GLOBAL, **command.inherited, **command.flags}
    try:
        parsed = parse_flags(flags, _WORDS.remove(arguments, named[: len(command.path)]))
    except HelpAsked:
        console.print(command_help(command))
        return Exit.OK
    except BadFlags as error:
        console.complain(f"Error: {error}\n{command_help(command)}")
        return Exit.ERROR
    try:
        return await _run(command, parsed, console, network)
    except CommandFailed as failure:
        return _complain(failure, console)


def _complain(failure: CommandFailed | EtcdError | UnicodeEncodeError, console: Console) -> int:
    """Print an error as etcdctl does, and return the exit status."""
    match failure:
        case CommandFailed():
            if failure.text:
                console.complain(f"Error: {failure.text}")
            return failure.status
        case EtcdError():
            console.complain(f"Error: {error_text(failure)}")
        case UnicodeEncodeError():  # from protobuf: only keys and values may be invalid UTF-8
            console.complain(f"Error: {go_quote(failure.object)} is not valid UTF-8")
    return Exit.ERROR


async def _run(command: Command, parsed: Parsed, console: Console, network: Network | None) -> int:
    """Run a command and return its exit status.

    Raises:
        CommandFailed: flags or environment variables are wrong.
    """
    endpoints: tuple[str, ...] = ()
    if not command.is_offline:
        parsed = _configured(parsed, console)
        endpoints = await endpoints_of(parsed, console)
    assert command.run is not None
    async with AsyncExitStack() as clients:
        session = Session(parsed, console, endpoints, clients, network)
        try:
            await command.run(Invocation(parsed, session))
        except (CommandFailed, EtcdError, UnicodeEncodeError) as failure:
            status = _complain(failure, console)
            if session.silent or any(word in str(failure) for word in (TIMED_OUT, UNCONNECTED)):
                from trioetcd.cli.ctl.member_http import explain_unreachable

                await explain_unreachable(session, str(failure))  # etcdctl logs it as JSON
            return status
        except ValueError as error:  # by which protobuf hides that error on PyPy
            if isinstance(error.__context__, UnicodeEncodeError):
                return _complain(error.__context__, console)
            raise
    return Exit.OK


def _configured(parsed: Parsed, console: Console) -> Parsed:
    """Complete flags from the profile and the environment.  Raises CommandFailed."""
    parsed, environ = with_profile(parsed, console.environ)
    parsed, unknown = with_environment(parsed, environ)
    for name in unknown:
        console.complain(f"unrecognized environment variable {name}")
    check_style(parsed)
    if parsed.is_on("debug"):
        for name in sorted(GLOBAL):
            console.complain(f"{variable(name)}={_shown(parsed, name)}")
    return parsed


def _shown(parsed: Parsed, name: str) -> str:
    if name in ("password", "auth-jwt-token") or (name == "user" and ":" in parsed.text(name)):
        return "(hidden)"
    value = parsed.values[name]
    if name == "endpoints":
        value = tuple(map(without_password, parsed.words(name)))
    return Flag(value, "").shown_default.strip('"')


# Help and mistakes


def _print_help(
    text: str, flags: Mapping[str, Flag], arguments: Sequence[str], console: Console
) -> int:
    """Print the help of the program or of a group; with a wrong flag, it is an error."""
    try:
        parse_flags(flags, arguments)
    except HelpAsked:
        pass
    except BadFlags as error:
        console.complain(f"Error: {error}\n{text}")
        return Exit.ERROR
    console.print(text)
    return Exit.OK


def _unknown(word: str, console: Console) -> int:
    near = [
        name
        for name in sorted(CATALOG.modules)
        if name.startswith(word) or _distance(word, name) <= 2
    ]
    meant = "\n\nDid you mean this?\n\t" + "\n\t".join(near) + "\n" if near else ""
    console.complain(
        f'Error: unknown command "{word}" for "{PROGRAM}"{meant}\n'
        f"Run '{PROGRAM} --help' for usage."
    )
    if console.environ.get("ETCDCTL_API") == "2":
        console.complain("ETCDCTL_API=2 says nothing here: etcd's v2 API has gone with etcd 3.6.")
    return Exit.ERROR


def _distance(word: str, name: str) -> int:
    """Levenshtein distance: the letters to change, add or remove."""
    row = list(range(len(name) + 1))
    for number, letter in enumerate(word, 1):
        before, row[0] = row[0], number
        for column, other in enumerate(name, 1):
            cost = before if letter == other else 1 + min(before, row[column], row[column - 1])
            before, row[column] = row[column], cost
    return row[-1]
