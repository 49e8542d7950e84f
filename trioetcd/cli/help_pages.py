"""The help of every program and command, which is read from `help_pages.txt`.

Commands and flags are declared next to their code, and importing that code takes longer than most
commands run.  So scripts/generate/flags.py writes the pages in advance.
"""

from collections.abc import Sequence
from functools import cache
from pkgutil import get_data

FILE = "help_pages.txt"
TITLE = "==> "  # begins the line that names a page, such as `==> ctl member add`
PROGRAM = "{program}"  # stands for the name under which the program was called
_HELP_FLAGS = ("-h", "--help")


def page(path: Sequence[str], program: str) -> str:
    """The help for a path such as ("ctl", "member", "add"); `program` is "etcdctl", for example."""
    return _pages()[tuple(path)].replace(PROGRAM, program)


def asked_for(command: str, arguments: Sequence[str], program: str) -> str | None:
    """The page, if the arguments consist only of a command's name and a request for help.

    Other command lines need the program's parser, even if they turn out to ask for help.
    """
    words = [word for word in arguments if word not in _HELP_FLAGS]
    is_asked = len(words) < len(arguments)
    if command in ("ctl", "util") and words[:1] in ([], ["help"]):
        words, is_asked = words[1:], True
    if command in ("gateway", "grpc-proxy") and words == ["start"]:
        words = []
    path = (command, *words)
    return page(path, program) if is_asked and path in _pages() else None


@cache
def _pages() -> dict[tuple[str, ...], str]:
    data = get_data("trioetcd.cli", FILE)
    assert data is not None
    _, *titled = data.decode().replace("\r\n", "\n").split(f"\n{TITLE}")
    parts = (one.partition("\n") for one in titled)
    return {tuple(title.split()): text for title, _, text in parts}
