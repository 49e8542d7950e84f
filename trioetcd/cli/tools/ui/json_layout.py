"""Indents one-line JSON for the editor, and returns the edited text to its stored layout.

Pure.  Only whitespace between tokens is touched.  Nothing is parsed and written again, because
that would round large numbers, drop duplicate keys and respell escapes.
"""

from __future__ import annotations

import json
import re

from trioetcd.cli.tools.values.value_views import indented, views_of

_PUNCTUATION = frozenset("{}[],:")
_GAP_AND_TOKEN = re.compile(r'(\s*)("(?:[^"\\]|\\.)*"|[{}\[\],:]|[^\s{}\[\],:"]+)')


def formatted(stored: str) -> str | None:
    """The indented form of a JSON object or array; None unless it is stored on one line.

    Several lines are a layout that an author has chosen, so the editor shows them as they are.
    """
    if not _is_one_line(stored) or "json" not in views_of(stored.encode()):
        return None
    text = indented(stored)
    return None if _is_one_line(text) else text


def in_stored_layout(edited: str, stored: str) -> str:
    """The edited form of `formatted(stored)`, on one line again.

    Text that is not JSON, or is on one line, stays as it was typed.
    """
    if _is_one_line(edited) or not _is_json(edited):
        return edited
    pairs: list[tuple[str, str]] = _GAP_AND_TOKEN.findall(stored.rstrip())
    old_gaps, old = [gap for gap, _ in pairs], [token for _, token in pairs]
    new = [token for _, token in _GAP_AND_TOKEN.findall(edited.rstrip())]
    gaps = _gaps(new, old, old_gaps)
    line = "".join(gap + token for gap, token in zip(gaps, new, strict=True))
    return line + stored[len(stored.rstrip()) :]


def _gaps(new: list[str], old: list[str], old_gaps: list[str]) -> list[str]:
    """The whitespace before each new token.

    Where the structure has changed, tokens are spaced like others of their kind.
    """
    if _neighbours(new) == _neighbours(old):
        return old_gaps
    usual = dict(zip(_neighbours(old), old_gaps, strict=True))
    gaps = [usual.get(kinds, "") for kinds in _neighbours(new)]
    same_start, same_end = _common(old, new), _common(old[::-1], new[::-1])
    for back in range(1, same_end):
        gaps[-back] = old_gaps[-back]
    gaps[:same_start] = old_gaps[:same_start]
    return gaps


def _neighbours(tokens: list[str]) -> list[tuple[str, str]]:
    """For the gap before each token, what decides its width: the punctuation around it."""
    kinds = [token if token in _PUNCTUATION else "value" for token in tokens]
    pairs = zip(["start", *kinds], kinds, strict=False)
    return [(left, "" if left in ("start", ",", ":") else right) for left, right in pairs]


def _common(one: list[str], other: list[str]) -> int:
    """How many tokens are the same at the start of both."""
    pairs = enumerate(zip(one, other, strict=False))
    return next((at for at, (a, b) in pairs if a != b), min(len(one), len(other)))


def _is_one_line(text: str) -> bool:
    return "\n" not in text.strip()


def _is_json(text: str) -> bool:
    try:
        json.loads(text, parse_int=str, parse_float=str)
    except (ValueError, RecursionError):
        return False
    return True
