"""Ranks the sections of the manual for a question, a few words, or a pasted error.

No word is required.  A section scores for each term of the query that it has, and the rarer the
term, the more (BM25F: Robertson and Zaragoza, "The Probabilistic Relevance Framework", 2009).  Its
title and the texts of links to it count as well, and so do terms in the same order as in the query.
Its examples count little, because they are full of commands that are not their subject.

A section comes before all others if it explains a message that the query contains.  That finds an
error however much of a log line is pasted around it.
"""

import math
import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import chain, pairwise
from typing import NamedTuple

from trioetcd.cli.manual.layout import without_links
from trioetcd.cli.manual.pages import CONTENTS, Manual, Page, Section, letters_of
from trioetcd.cli.manual.terms import synonyms_of, terms_of

MAX_HITS = 10
EXCERPT_CHARACTERS = 300
LEAD_CHARACTERS = 60  # of an excerpt, before the word that was found

SATURATION, LENGTH_PENALTY = 1.4, 0.5  # BM25's k1 and b
# What a term is worth in these places, in occurrences in a section's text.
IN_TITLE, IN_PAGE_TITLE, IN_LINK, IN_CODE = 4.0, 0.5, 1.5, 0.2
SYNONYM_WEIGHT = 0.7
SIDE_WORD_WEIGHT = 0.6  # of a term that is in no title, link or message, and so names no subject
PAIR_WEIGHT = 0.3
TITLE_BONUS = 0.4  # the share by which a score rises if the query has the whole title
LINK_BONUS = 0.15  # the same for the logarithm of the number of links to the section
INTRODUCTION_WEIGHT = 0.8  # of the start of a page, which mostly names the subjects of its sections
# Guides come before the reference, and most questions are not about Python.  The first path counts.
_PAGE_WEIGHTS = {
    r"reference/python/": 0.5,
    r"reference/(commands|serve|etcd)\.": 0.7,
    r"copies|library|testing|torchrun|compat\.": 0.8,
    r"reference/": 0.9,
    r"": 1.0,
}
_PAGES_OF_MESSAGES = ("troubleshooting", "messages", "copies")
_FIRST_CELL = re.compile(r"^\| (`[^|]+) \|", re.MULTILINE)
_CODE = re.compile(r"```.*?```", re.DOTALL)
_MODULE = re.compile(r"\b([a-z_]+\.)+(?=[A-Z][a-z])")  # before an error's name in a traceback
_LINK = re.compile(r"\[([^]]+)\]\(([^()#]*)#?([^()]*)\)")


class Hit(NamedTuple):
    command: str  # which shows the section
    excerpt: str


class _Document:
    """A section, with the terms of each of its parts."""

    def __init__(self, page: Page, heading: str, section: Section, links: list[str]) -> None:
        self.page, self.section, self.link_count = page, section, len(links)
        self.text = without_links("\n".join(section.lines[1:]))
        title, body = terms_of(section.title), terms_of(_CODE.sub("", self.text))
        self.title, self.page_title = set(title), set(terms_of(f"{page.name} {heading}"))
        self.body, self.links = Counter(body), Counter(terms_of(" ".join(links)))
        self.code = set(terms_of(" ".join(_CODE.findall(self.text))))
        self.length = len(body)
        self.pairs = {*pairwise(title), *pairwise(body)}
        cells = _FIRST_CELL.findall(self.text) if page.name in _PAGES_OF_MESSAGES else []
        messages = map(terms_of, re.findall(r"`([^`]+)`", " ".join(cells)))
        self.messages = [one for one in messages if len(one) > 1]

    def relevance(self, term: str, mean_length: float) -> float:
        """From 0, if the section lacks the term, up to SATURATION + 1."""
        count = (
            self.body[term] / (1 + LENGTH_PENALTY * (self.length / mean_length - 1))
            + IN_TITLE * (term in self.title)
            + IN_PAGE_TITLE * (term in self.page_title)
            + IN_LINK * min(self.links[term], 2)
            + IN_CODE * (term in self.code)
        )
        return count * (SATURATION + 1) / (count + SATURATION)


class _Query:
    """The terms that were asked for, and their weights among these documents."""

    def __init__(self, text: str, documents: Sequence[_Document]) -> None:
        self._terms = terms_of(text)
        synonyms = chain(*map(synonyms_of, self._terms))
        factors = dict.fromkeys(synonyms, SYNONYM_WEIGHT) | dict.fromkeys(self._terms, 1.0)
        self.weights = _weights(factors, documents)
        self._mean_length = sum(one.length for one in documents) / len(documents)

    def rank(self, one: _Document) -> tuple[float, float]:
        """The weight of the section's best message that was pasted, and then the score."""
        pasted = filter(self._contains, one.messages)
        weights = (sum(self.weights[term] for term in message) for message in pasted)
        return max(weights, default=0.0), self.score(one)

    def score(self, one: _Document) -> float:
        weights = self.weights
        of_terms = sum(weights[term] * one.relevance(term, self._mean_length) for term in weights)
        pairs = one.pairs.intersection(pairwise(self._terms))
        of_pairs = PAIR_WEIGHT * sum(weights[term] for term in chain(*pairs))
        title_share = len(one.title & weights.keys()) / max(len(one.title), 1)
        return (of_terms + of_pairs) * (1 + TITLE_BONUS * title_share) * _prominence(one)

    def _contains(self, message: list[str]) -> bool:
        return f" {' '.join(message)} " in f" {' '.join(self._terms)} "


def search(manual: Manual, text: str) -> list[Hit]:
    """The sections that fit best, in order.  A lone flag, path or symbol has to occur as typed."""
    documents = list(_documents(manual))
    text = _MODULE.sub("", text)
    query, typed = _Query(text, documents), text.lower().strip("`?")
    if " " not in typed and not (typed.isalpha() and query.weights):
        found = [one for one in documents if typed in f"{one.section.title} {one.text}".lower()]
    else:
        found = list(filter(query.score, documents))
    return [
        Hit(
            one.page.command(one.section.title if one.section.level > 1 else ""),
            _excerpt(one.text, query.weights),
        )
        for one in sorted(found, key=query.rank, reverse=True)[:MAX_HITS]
    ]


def _documents(manual: Manual) -> Iterator[_Document]:
    """All sections.  The table of contents only lends the texts of its links to other pages."""
    links: dict[tuple[Page | None, str], list[str]] = {}
    for page in manual.by_path.values():
        for text, path, anchor in _LINK.findall(page.text()):
            links.setdefault((manual.linked(page, path), letters_of(anchor)), []).append(text)
    for page in manual.by_path.values():
        sections = page.sections() if page.path != CONTENTS else []
        for section in sections:
            anchor = letters_of(section.title) if section.level > 1 else ""
            yield _Document(page, sections[0].title, section, links.get((page, anchor), []))


def _weights(factors: Mapping[str, float], documents: Sequence[_Document]) -> dict[str, float]:
    """The fewer sections have a term, the higher is its weight.

    The square root keeps a question's incidental words, which are often rare in the manual, from
    outweighing its subject.
    """
    subjects = {term for one in documents for term in chain(one.title, one.links, *one.messages)}
    weights = {}
    for term, factor in factors.items():
        count = sum(term in one.body or term in one.title for one in documents)
        rarity = math.sqrt(math.log((len(documents) + 1) / (count + 0.5)))
        weights[term] = factor * rarity * (1 if term in subjects else SIDE_WORD_WEIGHT)
    return weights


def _prominence(one: _Document) -> float:
    """How likely a section is to be wanted, whatever the query."""
    weight = next(
        weight for path, weight in _PAGE_WEIGHTS.items() if re.search(path, one.page.path)
    )
    if one.section.level == 1:
        weight *= INTRODUCTION_WEIGHT
    return weight * (1 + LINK_BONUS * math.log1p(one.link_count))


def _excerpt(markdown: str, weights: Mapping[str, float]) -> str:
    """A part of the paragraph or row of a table that has the most and the rarest of the terms."""

    def weight_of(text: str) -> float:
        return sum(weights.get(term, 0.0) for term in sorted(set(terms_of(text))))

    blocks = re.split(r"\n(?=[\n|])", re.sub(r"```.*|`|\*\*", "", markdown))
    text = max((" ".join(block.split()).strip("| ") for block in blocks), key=weight_of)
    words = re.finditer(r"\S+", text)
    place = next((word.start() for word in words if weight_of(word[0])), 0)
    start = text.rfind(" ", 0, max(place - LEAD_CHARACTERS, 0)) + 1
    end = text.find(" ", start + EXCERPT_CHARACTERS)
    return ("... " if start else "") + (text[start:] if end < 0 else f"{text[start:end]} ...")
