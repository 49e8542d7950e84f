"""Reports mistakes in the settings of `serve`, with what to type instead."""

import re
import sys
from collections.abc import Sequence

from trioetcd.cli import hints, value_hints
from trioetcd.cli.formatting import printable
from trioetcd.cli.log_output import LineLog
from trioetcd.server.config.flags import BY_NAME
from trioetcd.server.config.sources import StrayWord, UnknownFlag, UsageError
from trioetcd.wire.support.hints import hint_of


def report_usage(error: UsageError, arguments: Sequence[str], program: str) -> None:
    """Report a command line that cannot be parsed."""
    meant = _meant_flag(error.name, arguments) if isinstance(error, UnknownFlag) else ""
    text = f"{error}{meant}\nUsage:\n  {program} [flags]\n\n--help lists all flags.\n"
    hint = hint_of(error)
    sys.stderr.write(printable(f"{text}\n{value_hints.PREFIX}{hint}\n" if hint else text))


def report_settings(
    error: Exception, arguments: Sequence[str], program: str, *, as_text: bool = False
) -> None:
    """Report a wrong setting: in etcd's line of JSON, or as text on request or on a terminal."""
    hint = (
        _stray_word_hint(error.word, arguments, program)
        if isinstance(error, StrayWord)
        else hint_of(error)
    )
    if as_text or (sys.stderr.isatty() and program != "etcd"):
        text = value_hints.with_hint(f"Error: failed to verify flags: {error}", hint)
        sys.stderr.write(f"{printable(text)}\n")
    else:
        fields = {"hint": hint} if hint else {}
        LineLog([sys.stderr]).warning("failed to verify flags", error=str(error), **fields)


def _meant_flag(name: str, arguments: Sequence[str]) -> str:
    """The question whether a similar flag was meant, with the port that was typed."""
    meant = hints.flag(name, {one.name for one in BY_NAME.values()})
    if port := re.search(rf"-{re.escape(name)}[= ]([0-9]+)( |$)", " ".join(arguments)):
        meant = re.sub(r"(?<=127\.0\.0\.1:)[0-9]+", port[1], meant)
    return meant


def _stray_word_hint(word: str, arguments: Sequence[str], program: str) -> str:
    """The hint for a word that is neither a flag nor a flag's value."""
    switches = [name for name, flag in BY_NAME.items() if flag.is_bool]
    if hint := value_hints.detached_value(arguments, switches):
        return hint
    if word.endswith((".yaml", ".yml", ".json", ".conf")):
        return f"give a configuration file as --config-file {word}"
    if word in ("help", "version"):
        return f"run {program} --{word}"
    if (name := word.partition("=")[0]) in BY_NAME:
        return f"a flag begins with two dashes: --{name}"
    return (
        f"{program} takes only flags, such as --data-dir PATH; check that the flags before this "
        "word have their values, and separate the items of a list by commas, without blanks"
    )
