"""Parsers for the values of flags: lists, URLs, choices.  Those of Go's own types: `go_values`.

Source: etcd pkg/flags.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any

from trioetcd.actors.cluster.urls import BadURL, check_urls
from trioetcd.wire.go import BadValue, show_duration

Parser = Callable[[str], Any]


def parse_anything(text: str) -> str:
    """Any text, for flags that are ignored; on the command line they need no value."""
    return text


def parse_list(text: str) -> tuple[str, ...]:
    """Comma separated; empty text is no items."""
    return tuple(item.strip() for item in text.split(",") if item.strip())


def parse_endpoints(text: str) -> tuple[str, ...]:
    """Comma separated, blank items kept, which are refused later; empty text is no endpoints."""
    return tuple(item.strip() for item in text.split(",")) if text.strip() else ()


def parse_urls(text: str) -> tuple[str, ...]:
    """Comma separated, without repetition, sorted; empty text is no URLs."""
    return _checked_urls(text) if text else ()


def parse_origins(text: str) -> tuple[str, ...]:
    """URLs, or `*` for every origin; unlike listeners, not none at all."""
    return ("*",) if text == "*" else _checked_urls(text)


def _checked_urls(text: str) -> tuple[str, ...]:
    try:
        return tuple(sorted(set(check_urls(text.split(",")))))
    except BadURL as error:
        raise BadValue(str(error)) from error


def parse_choice(*allowed: str) -> Parser:
    """One of these words."""

    def parse(text: str) -> str:
        if text not in allowed:
            raise BadValue("invalid value")
        return text

    return parse


def parse_release(text: str) -> str:
    """A release of etcd that this server can report as its own."""
    if not re.fullmatch(r"3\.[4-7]\.[0-9]{1,2}", text):
        raise BadValue("must be a release of etcd from 3.4.0 to 3.7.99")
    return text


def parse_text(text: str) -> str:
    return text


def show_value(value: Any) -> str:
    """A flag's value as it would be written on the command line."""
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, tuple):
        return ",".join(value)
    if isinstance(value, float):
        return show_duration(value)
    return str(value)
