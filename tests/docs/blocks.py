"""The code blocks of a page of the manual, with what the page says that they print.

What stands behind a block's language says how it is used:

    ```sh                       pasted into the page's terminal
    ```sh terminal NAME: WORDS  into another one, where it goes on once it has printed the words;
                                Ctrl-C ends what has run there
    ```sh fails                 its last command fails
    ```sh elsewhere: REASON     not run by the tests
    ```python                   stands in an async function that has a `client`
    ```python waits             the same, and may go on without end
    ```python program           a program of its own
    ```yaml etcd.yaml           any language: written to a file of this name

A `text` block right behind it has the output, with `…` for what differs from run to run.
"""

import itertools
import re
from dataclasses import dataclass
from pathlib import Path

_BODY = r"((?:.*\n)*?)^```\n"
_BLOCK = re.compile(rf"^```(\w+) ?(.*)\n{_BODY}(?:\n*^```text\n{_BODY})?", re.MULTILINE)
_CHAPTER = re.compile(r"^## ", re.MULTILINE)
_FILE = re.compile(r"[\w./-]+\.\w+")


@dataclass(frozen=True)
class Block:
    language: str
    role: str  # what stands behind the language
    code: str
    output: str | None  # None: the page does not say
    line: int

    @property
    def file(self) -> str | None:
        """The file that it is written to."""
        return self.role if _FILE.fullmatch(self.role) else None

    @property
    def elsewhere(self) -> str | None:
        """Why the tests do not run it."""
        return self.role.partition("elsewhere:")[2].strip() or None

    @property
    def terminal(self) -> str | None:
        """The terminal that it has for itself."""
        name = self.role.removeprefix("terminal ").partition(":")[0]
        return name if self.role.startswith("terminal ") else None

    @property
    def awaited(self) -> str:
        """What it prints there before the reader goes on."""
        return self.output or f"…{self.role.partition(': ')[2]}"

    @property
    def asks(self) -> bool:
        """Whether it expects a server at the default address."""
        if self.language == "sh" and self.role in ("", "fails"):
            return "trioetcd ctl " in self.code or "curl " in self.code
        return self.language == "python" and self.role in ("", "waits", "program")


def chapters(path: Path) -> list[list[Block]]:
    """The blocks below each heading of the second level; first those above all of them."""
    text = path.read_text("utf-8")
    starts = [0, *(found.start() for found in _CHAPTER.finditer(text)), len(text)]
    return [
        [
            Block(found[1], found[2], found[3], found[4], text.count("\n", 0, found.start()) + 1)
            for found in _BLOCK.finditer(text, start, end)
        ]
        for start, end in itertools.pairwise(starts)
    ]


def file_in(page: Path, name: str) -> str:
    """The contents that a page gives first for the file of this name."""
    return next(one.code for chapter in chapters(page) for one in chapter if one.file == name)


def agrees(shown: str, printed: str, *, so_far: bool = False) -> bool:
    """Whether this is what the page shows; with `so_far` more may follow."""
    parts = (re.escape(part) for part in shown.strip().split("…"))
    pattern = ".*?".join(parts) + ("" if so_far else r"\s*\Z")
    return re.match(pattern, printed.lstrip(), re.DOTALL) is not None
