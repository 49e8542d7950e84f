"""Shows a text through the user's pager."""

import os
import shutil
import signal
import subprocess

from trioetcd.cli.standard_streams import say
from trioetcd.wire.support import portability

# less exits if the text fits on the screen, and leaves the text there, so that it can be copied.
LESS_OPTIONS = "FX"


def page(text: str) -> None:
    """Run $PAGER, less or more.  The text is printed if there is no pager, or if it fails."""
    command = os.environ.get("PAGER", _default_pager())
    if not command.strip() or _run(command, text) != 0:
        say(text)


def _default_pager() -> str:
    if os.environ.get("TERM") == "dumb":
        return ""
    return next(filter(shutil.which, ("less", "more")), "")


def _run(command: str, text: str) -> int:
    """Return the pager's exit status."""
    # Windows' `more` reads its input in the console's code page.
    encoding = os.device_encoding(1) if portability.NAME == "win32" else None
    data = text.encode(encoding or "utf-8", "replace")
    variables = {"LESS": LESS_OPTIONS, **os.environ}
    # Ctrl-C belongs to the pager, which would otherwise share the terminal with the user's shell.
    # Unlike SIG_IGN, a handler is not inherited.
    interrupts: list[int] = []
    handler = signal.signal(signal.SIGINT, lambda number, _: interrupts.append(number))
    try:
        status = subprocess.run(command, shell=True, input=data, env=variables).returncode
    except OSError:  # the system has no shell
        return 1
    finally:
        signal.signal(signal.SIGINT, handler)
    return 0 if interrupts else status
