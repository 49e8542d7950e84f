"""Finds the sections of the manual that contain some words."""

from __future__ import annotations

import re
from typing import NamedTuple

from trioetcd.cli.manual.layout import without_links
from trioetcd.cli.manual.pages import CONTENTS, Manual, Page, Section

EXCERPT_CHARACTERS = 200
LEAD_CHARACTERS = 60  # of an excerpt, before the word that was found
# Words of a question that its answer need not repeat.
_FILLERS = frozenset({"a", "an", "be", "can", "do", "does", "how", "i", "is", "the", "what", "why"})


class Hit(NamedTuple):
    """A section that contains all words.  A higher rank means a better match."""

    rank: tuple[int, ...]
    command: str
    excerpt: str


def search(manual: Manual, query: str) -> list[Hit]:
    """The sections that contain all words of the query, in any case, with the best ones first."""
    typed = _plain(query).lower().removesuffix("?").split()
    words = [word for word in typed if word not in _FILLERS] or typed
    found = (
        _match(page, section, words, " ".join(typed))
        for page in manual.by_path.values()
        for section in page.sections()
    )
    return sorted(filter(None, found), key=lambda hit: hit.rank, reverse=True)


def _match(page: Page, section: Section, words: list[str], phrase: str) -> Hit | None:
    source = f"{page.name} {' '.join(section.lines)}".lower()
    if not all(word in source for word in words):  # most sections end here, which is quick
        return None
    lines = [_plain(without_links(line)) for line in section.lines]
    text = " ".join(" ".join(lines).lower().split())
    if not all(word in text or word == page.name for word in words):
        return None
    title = f"{page.name} {_plain(section.title)}".lower()
    rank = (
        page.path != CONTENTS,  # it only repeats the questions and the titles
        all(word in title for word in words),
        phrase in text,
        sum(word in title for word in words),
        not page.path.startswith("reference/"),
        min(map(text.count, words)),
    )
    command = page.command(section.title if section.level > 1 else "")
    return Hit(rank, command, _excerpt(lines[1:], [phrase, *words]))


def _plain(markdown: str) -> str:
    return markdown.replace("`", "").replace("**", "")


def _excerpt(lines: list[str], terms: list[str]) -> str:
    """A part of the first paragraph or row of a table that has most of the terms."""
    blocks = re.split(r"\n(?=[\n|])", "\n".join(lines))
    texts = [" ".join(block.split()).strip("| ") for block in blocks]
    text = max(texts, key=lambda text: sum(term in text.lower() for term in terms))
    place = next((at for term in terms if (at := text.lower().find(term)) >= 0), 0)
    start = text.rfind(" ", 0, max(place - LEAD_CHARACTERS, 0)) + 1
    end = text.find(" ", start + EXCERPT_CHARACTERS)
    return ("... " if start else "") + (text[start:] if end < 0 else f"{text[start:end]} ...")
