"""ui: serves a web page about clusters to browsers on this machine."""

import secrets
import signal
import webbrowser
from contextlib import AsyncExitStack

import trio

from trioetcd.cli.ctl.command import Command, Invocation
from trioetcd.cli.errors import CommandFailed, Misused
from trioetcd.cli.pflag import Flag, Parsed
from trioetcd.cli.tools.ui.cluster import open_cluster, parsed_of
from trioetcd.cli.tools.ui.request_guard import Guard
from trioetcd.cli.tools.ui.server import Pages, serving
from trioetcd.wire.net.network import NetworkError, RealNetwork
from trioetcd.wire.support.portability import os_terminals

PORT = 2385  # fixed, so that links to the page can be shared
SIGNALS = (signal.SIGINT, signal.SIGTERM)


async def ui(invocation: Invocation) -> None:
    """Serve the page until a signal."""
    parsed, session = invocation.parsed, invocation.session
    may_write = parsed.is_on("write")
    if may_write and "read-only" in parsed.given and parsed.is_on("read-only"):
        raise Misused("--read-only and --write cannot both be set")
    if not 0 <= parsed.number("port") < 1 << 16:
        raise Misused("--port must be a number from 0 to 65535")
    named = {name: parsed_of(name, parsed, session.console) for name in invocation.arguments}
    named = named or {parsed.text("profile") or "default": parsed}
    async with AsyncExitStack() as stack:
        clusters = [
            await open_cluster(name, flags, session.console, stack, session.network)
            for name, flags in named.items()
        ]
        guard = Guard(
            secrets.token_urlsafe(), secrets.token_urlsafe(), f"ui-{secrets.token_hex(4)}"
        )
        pages = Pages(clusters, guard, may_write=may_write)
        try:
            port = await stack.enter_async_context(serving(pages, RealNetwork(), *_ports(parsed)))
        except NetworkError as error:
            raise CommandFailed(f"{error}; pass another --port, or 0 for any free port") from error
        with trio.open_signal_receiver(*SIGNALS) as signals:
            async with trio.open_nursery() as nursery:
                for cluster in clusters:
                    nursery.start_soon(cluster.monitor.run)
                _announce(invocation, f"http://127.0.0.1:{port}/?token={guard.token}")
                await anext(signals)
                nursery.cancel_scope.cancel()


def _ports(parsed: Parsed) -> tuple[int, ...]:
    """The ports to try: the one that is asked for, or PORT and then any."""
    return (parsed.number("port"),) if "port" in parsed.given else (parsed.number("port"), 0)


def _announce(invocation: Invocation, address: str) -> None:
    """Print the address, and open it in the browser if there is a desktop.

    Without a desktop, a text browser would take over the terminal.
    """
    console = invocation.session.console
    console.print(f"{address}\n")
    has_desktop = os_terminals.has_desktop(console.environ)
    if invocation.parsed.is_on("browser") and console.is_process and has_desktop:
        webbrowser.open(address)


COMMANDS = [
    Command(
        ("ui",),
        "Opens a web page that shows clusters",
        ui,
        "[profile ...]",
        "The page is served on this machine only, to the browser that opens the printed address.\n"
        "Several profiles are shown side by side.",
        {
            "port": Flag(PORT, "port to listen on at 127.0.0.1 (0: any free port)"),
            "write": Flag(False, "allow the page to change keys"),
            "read-only": Flag(True, "reject all changes, unless --write is given"),
            "browser": Flag(True, "open the page in a browser, where there is a desktop"),
        },
    )
]
