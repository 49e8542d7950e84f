"""Finds the sections of the manual that contain some words."""

from __future__ import annotations

import re
from typing import NamedTuple

from trioetcd.cli.manual.layout import without_links
from trioetcd.cli.manual.pages import Manual, Page, Section

EXCERPT_CHARACTERS = 200
LEAD_CHARACTERS = 60  # of an excerpt, before the word that was found


class Hit(NamedTuple):
    """A section that contains all words.  A higher rank means a better match."""

    rank: tuple[int, ...]
    command: str
    excerpt: str


def search(manual: Manual, query: str) -> list[Hit]:
    """The sections that contain all words of the query, in any case, with the best ones first."""
    words = _plain(query).lower().split()
    found = (
        _match(page, section, words)
        for page in manual.by_path.values()
        for section in page.sections()
    )
    return sorted(filter(None, found), key=lambda hit: hit.rank, reverse=True)


def _match(page: Page, section: Section, words: list[str]) -> Hit | None:
    source = f"{page.name} {' '.join(section.lines)}".lower()
    if not all(word in source for word in words):  # most sections end here, which is quick
        return None
    lines = [_plain(without_links(line)) for line in section.lines]
    text, phrase = " ".join(" ".join(lines).lower().split()), " ".join(words)
    if not all(word in text or word == page.name for word in words):
        return None
    title = f"{page.name} {_plain(section.title)}".lower()
    rank = (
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
    """A part of the first paragraph or row of a table that has the earliest of the terms."""
    blocks = re.split(r"\n(?=[\n|])", "\n".join(lines))
    texts = [" ".join(block.split()).strip("| ") for block in blocks]
    places = ((text, text.lower().find(term)) for term in terms for text in texts)
    text, place = next((found for found in places if found[1] >= 0), (texts[0], 0))
    start = text.rfind(" ", 0, max(place - LEAD_CHARACTERS, 0)) + 1
    end = text.find(" ", start + EXCERPT_CHARACTERS)
    return ("... " if start else "") + (text[start:] if end < 0 else f"{text[start:end]} ...")
