"""`trioetcd ctl COMMAND`: finds the command, runs it and returns its exit status."""

from collections.abc import Sequence
from contextlib import AsyncExitStack

import trio

from trioetcd.cli import help_pages
from trioetcd.cli.command import Resolution
from trioetcd.cli.console import Console
from trioetcd.cli.ctl.command import CATALOG, PROGRAM, Command, Invocation, Run
from trioetcd.cli.ctl.endpoints import endpoints_of
from trioetcd.cli.ctl.flags import GLOBAL, global_flags, variable, with_environment, with_profile
from trioetcd.cli.ctl.reasons import Cause, cause_of
from trioetcd.cli.ctl.session import Session, check_style, error_text
from trioetcd.cli.errors import CommandFailed, Exit
from trioetcd.cli.pflag import BadFlags, Flag, HelpAsked, Parsed, detached_value, parse_flags
from trioetcd.cli.value_hints import PREFIX, with_hint
from trioetcd.client.transport.urls import without_password
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.go import go_quote
from trioetcd.wire.net.network import Network
from trioetcd.wire.support.hints import hint_of

INTERRUPTED = 130  # exit status that shells give to a program that SIGINT has killed


def ctl(arguments: Sequence[str], program: str = PROGRAM) -> int:
    """Run a command and return its exit status."""
    try:
        return trio.run(run_ctl, arguments, Console(), None, program)
    except KeyboardInterrupt:
        return INTERRUPTED


async def run_ctl(
    arguments: Sequence[str],
    console: Console,
    network: Network | None = None,
    program: str = PROGRAM,
) -> int:
    """Run a command inside a Trio program, with output to the console; return its exit status."""
    shared = global_flags(program)
    found = CATALOG.resolve(arguments, shared)
    command = found.command
    if command is None or command.run is None:
        return _help(found, console, program)
    flags = {**shared, **command.inherited, **command.flags}
    try:
        parsed = parse_flags(flags, found.arguments)
    except HelpAsked:
        console.print(_page(found, program))
        return Exit.OK
    except BadFlags as error:
        console.complain(f"Error: {error.with_help(_page(found, program))}")
        return Exit.ERROR
    try:
        status = await _run(command, parsed, console, network, program)
    except CommandFailed as failure:
        status = _complain(failure, console)
    if status == Exit.BAD_ARGUMENTS and (hint := detached_value(flags, found.arguments)):
        console.complain(PREFIX + hint)
    return status


def _help(found: Resolution[Run], console: Console, program: str) -> int:
    """Print the help of the program or of a group, or the mistake in the command line."""
    try:
        CATALOG.check_help(found, GLOBAL, program)
    except CommandFailed as failure:
        _complain(failure, console)
        if console.environ.get("ETCDCTL_API") == "2":
            console.complain("ETCDCTL_API=2 has no effect: etcd 3.6 has removed the v2 API.")
        return failure.status
    console.print(_page(found, program))
    return Exit.OK


def _page(found: Resolution[Run], program: str) -> str:
    return help_pages.page(("ctl", *found.path), program)


def _complain(failure: CommandFailed | EtcdError | UnicodeEncodeError, console: Console) -> int:
    """Print an error as etcdctl does, and return the exit status."""
    match failure:
        case CommandFailed():
            if failure.text:
                console.complain(f"Error: {with_hint(failure.text, hint_of(failure))}")
            return failure.status
        case EtcdError():
            console.complain(f"Error: {error_text(failure)}")
        case UnicodeEncodeError():  # from protobuf: only keys and values may be invalid UTF-8
            console.complain(f"Error: {go_quote(failure.object)} is not valid UTF-8")
    return Exit.ERROR


async def _run(
    command: Command, parsed: Parsed, console: Console, network: Network | None, program: str
) -> int:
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
            await command.run(Invocation(parsed, program, session))
        except (CommandFailed, EtcdError, UnicodeEncodeError) as failure:
            status = _complain(failure, console)
            if session.silent or _is_unanswered(failure):
                from trioetcd.cli.ctl.member_http import explain_unreachable

                await explain_unreachable(session, str(failure))  # etcdctl logs it as JSON
            return status
        except ValueError as error:  # in which protobuf's pure-Python parser wraps that error
            if isinstance(error.__context__, UnicodeEncodeError):
                return _complain(error.__context__, console)
            raise
    return Exit.OK


def _is_unanswered(failure: BaseException | None) -> bool:
    """Whether a call has timed out or found no connection, in this failure or in its causes."""
    match failure:
        case None:
            return False
        case CommandFailed():
            reason = failure.text
        case EtcdError():
            reason = error_text(failure)
        case _:
            reason = ""
    is_own = cause_of(reason) in (Cause.DEADLINE, Cause.UNCONNECTED)
    return is_own or _is_unanswered(failure.__cause__)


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
