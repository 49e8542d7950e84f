"""Says what to type instead of a value that was refused.

Scripts match the messages of etcd and of Go's parsers, so these stay as they are, and the hint gets
a line of its own.  The same message can come from a flag, a variable, a file or a member, so a hint
is chosen by the message's words.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from itertools import pairwise

from trioetcd.cli.formatting import FORMATS
from trioetcd.wire.go import BadValue, read_duration
from trioetcd.wire.support.hints import url_hint

PREFIX = "Hint: "
_BOOLEANS = {
    **dict.fromkeys(("true", "yes", "on"), "true"),
    **dict.fromkeys(("false", "no", "off"), "false"),
}


def with_hint(message: str, hint: str = "") -> str:
    """The message, followed by a line with this hint or else with its own, if it has one."""
    hint = hint or for_message(message)
    return f"{message}\n{PREFIX}{hint}" if hint else message


def for_message(message: str) -> str:
    """The hint for an error's message; empty if there is none."""
    for pattern, hint in _HINTS.items():
        if found := re.search(pattern, message):
            return hint if isinstance(hint, str) else hint(found[1])
    return ""


def detached_value(arguments: Sequence[str], switches: Sequence[str]) -> str:
    """The hint for `--switch false`, where the second word is read as an argument."""
    for flag, word in pairwise(arguments):
        if flag.startswith("-") and flag.lstrip("-") in switches and word.lower() in _BOOLEANS:
            return (
                f"a switch takes its value after an equals sign: {flag}={_BOOLEANS[word.lower()]}"
            )
    return ""


def whole_seconds(text: str) -> str:
    """The hint for a TTL that is not a whole number."""
    try:
        seconds = read_duration(text)
    except BadValue:
        seconds = 0.0
    example = int(seconds) if seconds >= 1 and seconds.is_integer() else 60
    return f"give the TTL in whole seconds, without a unit, such as {example}"


_DURATION = "give a duration in ms, s, m or h, such as 300ms, 10s or 1h30m"
# The first pattern that matches counts.  A function gets the text of the pattern's group.
_HINTS: dict[str, str | Callable[[str], str]] = {
    r'(?:bad TTL \(|--ttl" flag: )strconv\.\w+: parsing "(.*)": invalid syntax': whole_seconds,
    r"^bad lease ID": "give the ID as `lease grant` and `lease list` print it, without 0x",
    r"^bad member ID arg": "give a name or an ID that `member list` prints",
    r"flag: strconv\.ParseBool": "give true or false",
    r"flag: strconv\.ParseInt: .*: invalid syntax": "give a whole number, without a unit",
    r"flag: strconv\.ParseUint: .*: invalid syntax": "give a whole number, without a sign or unit",
    r'time: missing unit in duration "([\d.]+)"': lambda number: f"add a unit, as in {number}s",
    r"time: (?:missing unit|unknown unit|invalid duration)": _DURATION,
    r'parse "(.*)": (?:first path segment in URL|missing protocol scheme)': url_hint,
    r"(?:initial cluster|--founders): URL scheme must be .*: $": "write each member as NAME=URL",
    r"URL scheme must be http, https, unix, or unixs: (\S*)": url_hint,
    r'URL address does not have the form "host:port": (\S*)': url_hint,
    r"URL must not contain a path: (\S*)": url_hint,
    r"^expected IP in URL for binding": "listen on an IP address, or on 0.0.0.0 for all of them, "
    "and give the host's name in --advertise-client-urls or --initial-advertise-peer-urls",
    r"^--advertise-client-urls is required": "add --advertise-client-urls with the URL at which "
    "clients reach this member, which is the listen URL unless that has 0.0.0.0",
    r"^unsupported output format": f"-w takes one of {', '.join(FORMATS)}",
    r"^json not supported as output format": "leave out -w",
    r"^\w+ not supported as output format": "leave out -w; most commands also have -w json",
    r"^bad sort order": "--order takes ASCEND or DESCEND",
    r"^bad sort target": "--sort-by takes CREATE, KEY, MODIFY, VALUE or VERSION",
    r"^unknown consistency flag": "--consistency takes l (linearizable) or s (serializable)",
    r"^invalid permission type": "after the role's name, give read, write or readwrite",
    r"^unrecognized level": "--log-level takes debug, info, warn, error, panic or fatal",
    r"^un\w+ auto-compaction-mode": "--auto-compaction-mode takes periodic or revision",
}
