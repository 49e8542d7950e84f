"""Prints hints (see `wire/support/hints.py`), and has those that several commands share."""

from collections.abc import Sequence
from itertools import pairwise

from trioetcd.wire.go import BadValue, read_duration

PREFIX = "Hint: "
_BOOLEANS = {
    **dict.fromkeys(("true", "yes", "on"), "true"),
    **dict.fromkeys(("false", "no", "off"), "false"),
}


def with_hint(message: str, hint: str) -> str:
    """The message, followed by a line with the hint unless that is empty."""
    return f"{message}\n{PREFIX}{hint}" if hint else message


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
