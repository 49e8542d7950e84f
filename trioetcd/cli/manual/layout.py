"""Lays out the manual's Markdown for a terminal.

Paragraphs are wrapped, links become commands, and each row of a table becomes a paragraph, since
most tables are wider than a terminal.  Code stays as it is, so that it can be pasted.
"""

import posixpath
import re
import textwrap
from collections.abc import Iterator
from itertools import groupby

from trioetcd.cli.manual.pages import Manual, Page, marked_lines

_CODE_OR_LINK = re.compile(r"`[^`]*`|!?\[((?:`[^`]*`|[^]`])*)\]\(([^()\s]+)\)")
_ITEM = re.compile(r" *(?:[-*] |\d+\. )?")
_ROLE = re.compile(r"^( *```\w+) .*")  # after its language, a block says how the tests run it
_CELL_BORDER = re.compile(r"(?<!\\)\|")
_NO_BREAK = "\N{NO-BREAK SPACE}"


def for_terminal(markdown: str, page: Page, manual: Manual, width: int) -> str:
    """Lay out a page, or a part of it, for a terminal with `width` columns."""

    def with_commands(text: str) -> str:
        return _CODE_OR_LINK.sub(lambda found: _link(found, page, manual), text)

    shown: list[str] = []
    for kind, marked in groupby(marked_lines(markdown), _kind):
        lines = [line for line, _ in marked]
        if kind == "code":
            shown += [_ROLE.sub(r"\1", line) for line in lines]
        elif kind == "table":
            shown += _table(list(map(with_commands, lines)), width)
        elif kind == "text":
            for paragraph in _paragraphs(lines):
                start = _start(paragraph)
                shown.append(wrap(with_commands(paragraph), width, " " * len(start)))
        else:
            shown.append("")
    return "\n".join(shown) + "\n"


def without_links(markdown: str) -> str:
    """Replace each link with its text."""
    return _CODE_OR_LINK.sub(lambda found: found[1] or found[0], markdown)


def wrap(text: str, width: int, indent: str) -> str:
    """Wrap a paragraph, but not its inline code.  All lines but the first get the indent."""
    text = re.sub(r"`[^`]*`", lambda code: code[0].replace(" ", _NO_BREAK), text)
    return textwrap.fill(
        text, width, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False
    ).replace(_NO_BREAK, " ")


def _kind(marked: tuple[str, bool]) -> str:
    line, is_code = marked
    if is_code:
        return "code"
    if line.lstrip().startswith("|"):
        return "table"
    return "text" if line.strip() else "blank"


def _start(line: str) -> str:
    """The indent of a line, with the bullet or number if the line begins an item of a list."""
    found = _ITEM.match(line)
    return found[0] if found else ""


def _paragraphs(lines: list[str]) -> list[str]:
    """Join consecutive lines, except where an item of a list begins."""
    paragraphs = lines[:1]
    for line in lines[1:]:
        if _start(line).strip():
            paragraphs.append(line)
        else:
            paragraphs[-1] += f" {line.strip()}"
    return paragraphs


def _table(lines: list[str], width: int) -> Iterator[str]:
    """An item of a list for each row, in which the cells follow the titles of their columns."""
    titles, _, *rows = (
        [cell.strip().replace("\\|", "|") for cell in _CELL_BORDER.split(line)[1:-1]]
        for line in lines
    )
    for number, row in enumerate(rows):
        if number:
            yield ""
        for column, (title, cell) in enumerate(zip(titles, row, strict=False)):
            if cell:
                label = f"{title}: " if title else ""
                yield wrap(f"{'  ' if column else '- '}{label}{cell}", width, "    ")


def _link(found: re.Match[str], page: Page, manual: Manual) -> str:
    """The text of a link, and how to get to its target."""
    text, address = found.groups()
    if address is None:  # inline code, which may look like a link
        return found[0]
    if "://" in address:
        return f"{text} ({address})"
    path, _, anchor = address.partition("#")
    if target := manual.linked(page, path):
        is_section = anchor and target.section(anchor) is not None
        return f"{text} (`{target.command()}{f' {anchor}' if is_section else ''}`)"
    file = posixpath.normpath(posixpath.join("docs", posixpath.dirname(page.path), path))
    return f"{text} ({file} in trioetcd's repository)"
