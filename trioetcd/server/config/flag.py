"""What a flag of `trioetcd serve` is, and how those of each type are written down."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from trioetcd.server.config.values import (
    Parser,
    parse_anything,
    parse_list,
    parse_text,
    parse_urls,
)
from trioetcd.wire.go import parse_bool, parse_duration, parse_int, parse_uint


@dataclass(frozen=True, slots=True)
class Flag:
    name: str
    parse: Parser
    default: Any
    meaning: str
    section: str = ""
    aliases: tuple[str, ...] = ()
    ignored: bool = False

    @property
    def is_bool(self) -> bool:
        """Whether the flag may be given without a value; the word after it is then another flag."""
        return self.parse in (parse_bool, parse_anything)


def variable(name: str) -> str:
    """The environment variable that stands for a flag."""
    return "ETCD_" + name.upper().replace("-", "_")


def section(name: str, *flags: Flag) -> tuple[Flag, ...]:
    return tuple(
        Flag(f.name, f.parse, f.default, f.meaning, name, f.aliases, f.ignored) for f in flags
    )


def text(name: str, default: str, meaning: str, *aliases: str) -> Flag:
    return Flag(name, parse_text, default, meaning, aliases=aliases)


def switch(name: str, default: bool, meaning: str, *aliases: str) -> Flag:
    return Flag(name, parse_bool, default, meaning, aliases=aliases)


def integer(name: str, default: int, meaning: str, *aliases: str) -> Flag:
    return Flag(name, parse_int, default, meaning, aliases=aliases)


def count(name: str, default: int, meaning: str, *aliases: str) -> Flag:
    return Flag(name, parse_uint, default, meaning, aliases=aliases)


def seconds(name: str, default: float, meaning: str, *aliases: str) -> Flag:
    return Flag(name, parse_duration, default, meaning, aliases=aliases)


def words(name: str, default: str, meaning: str, *aliases: str) -> Flag:
    return Flag(name, parse_list, parse_list(default), meaning, aliases=aliases)


def urls(name: str, default: str, meaning: str) -> Flag:
    return Flag(name, parse_urls, parse_urls(default), meaning)


def ignored(name: str, parse: Parser, default: Any, why: str, *aliases: str) -> Flag:
    return Flag(name, parse, default, why, aliases=aliases, ignored=True)


def old(name: str) -> str:
    return f"experimental-{name}"
