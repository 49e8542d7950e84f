"""The command's arguments, and the list of pages."""

import os
import re
import sys
from collections.abc import Sequence

from trioetcd.cli import hints
from trioetcd.cli.manual import pages
from trioetcd.cli.manual.layout import for_terminal, without_links, wrap
from trioetcd.cli.manual.pages import Manual, Page
from trioetcd.cli.manual.search import search
from trioetcd.cli.standard_streams import say

USAGE = """Lists, shows and searches the manual of this release.

Usage:
  trioetcd manual [PAGE [SECTION] | WORDS...]

Examples:
  trioetcd manual                           list the pages
  trioetcd manual recovery                  show a page
  trioetcd manual recovery "A damaged log"  show one of its sections
  trioetcd manual database space exceeded   search for a question, an error or any words

On a terminal, the text goes through $PAGER, less or more. Elsewhere, a page is plain Markdown.
"""
FAILED = 1  # exit status
DEFAULT_COLUMNS, MIN_COLUMNS, MAX_COLUMNS = 80, 40, 100
_ENTRY = re.compile(r"- \[[^]]+\]\(([^()#]+)\): .+")  # in the table of contents


def manual(arguments: Sequence[str], program: str) -> int:
    """Run the command, and return its exit status.  A word like `--join` is searched for."""
    if "--help" in arguments or "-h" in arguments:
        say(USAGE)
        return 0
    installed = pages.installed()
    if installed is None:
        sys.stderr.write(
            "Error: this installation has no manual; install trioetcd again, from a source tree "
            "that has the folder docs\n"
        )
        return FAILED
    words = [word for word in " ".join(arguments).split() if word.strip("-`*")]
    text = (_page(installed, words) or _hits(installed, words)) if words else _contents(installed)
    if not text:
        sys.stderr.write(_not_found(installed, words, program))
        return FAILED
    if sys.stdout.isatty():
        from trioetcd.cli.manual.pager import page

        page(text)
    else:
        say(text)
    return 0


def _contents(manual: Manual) -> str:
    """Every page, under the headings and with the descriptions of the table of contents."""
    unlisted = dict(manual.by_path)
    groups: dict[str, list[tuple[str, str]]] = {}
    for section in manual.by_path[pages.CONTENTS].sections():
        for entry in filter(None, map(_ENTRY.fullmatch, section.lines)):
            if page := unlisted.pop(entry[1], None):
                description = without_links(entry[0]).removeprefix("- ")
                description = description.removeprefix(f"{page.name}: ")
                groups.setdefault(section.title, []).append((page.name, description))
    groups["Other pages"] = [(page.name, page.sections()[0].title) for page in unlisted.values()]
    column, width = max(map(len, manual.by_name)) + 4, _width()
    lines = ["`trioetcd manual PAGE` shows a page, and `trioetcd manual WORDS` searches them all."]
    for title, entries in groups.items():
        lines += ["", f"{title}:"]
        lines += [
            wrap(f"  {name}".ljust(column) + text, width, " " * column) for name, text in entries
        ]
    return "\n".join(lines) + "\n"


def _page(manual: Manual, words: list[str]) -> str:
    """The page or the section that the words name.  The text is empty if they name neither."""
    name, _, anchor = words[0].partition("#")
    page, title = manual.find(name), " ".join([anchor, *words[1:]]).strip()
    if page is None:
        return ""
    if not title:
        if not sys.stdout.isatty():
            return page.text()
        title = page.sections()[0].title
        return _laid_out(page.section(title) or "", page, manual)
    if section := page.section(title):
        return _laid_out(f"{section}\nThis is a section of `{page.command()}`.\n", page, manual)
    return ""


def _laid_out(text: str, page: Page, manual: Manual) -> str:
    if page.is_markdown and sys.stdout.isatty():
        return for_terminal(text, page, manual, _width())
    return text


def _hits(manual: Manual, words: list[str]) -> str:
    width = _width()
    return "\n".join(
        f"{hit.command}\n{wrap(f'    {hit.excerpt}', width, '    ')}\n"
        for hit in search(manual, " ".join(words))
    )


def _not_found(manual: Manual, words: list[str], program: str) -> str:
    from difflib import get_close_matches

    name = words[0].partition("#")[0]
    page = manual.find(name)
    similar = [page.name] if page else get_close_matches(name.lower(), manual.by_name, cutoff=0.75)
    hint = hints.did_you_mean([f"{program} {one}" for one in similar]) or "\n"
    return (
        f'Error: nothing in the manual matches "{" ".join(words)}"; try other words, '
        f"or list the pages with `{program}`{hint}"
    )


def _width() -> int:
    try:
        columns = os.get_terminal_size().columns or DEFAULT_COLUMNS
    except OSError:  # standard output is not a terminal
        return MAX_COLUMNS
    return min(max(columns - 1, MIN_COLUMNS), MAX_COLUMNS)
