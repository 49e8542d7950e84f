"""Commands of `ctl` and `util`: their description, their catalog, and finding them in arguments."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from importlib import import_module
from typing import Generic, TypeVar

from trioetcd.cli.errors import Misused
from trioetcd.cli.pflag import Flag, Parsed

Run = TypeVar("Run")  # the type of the functions that a program's commands call


@dataclass(frozen=True)
class TypedCommand:
    """A command as it was typed; each program adds what its commands work with."""

    parsed: Parsed  # flags of the command and of the program; arguments without the command's name

    @property
    def arguments(self) -> list[str]:
        """All arguments, with those after `--`."""
        return self.parsed.all_arguments

    def only_argument(self, misuse: str) -> str:
        """Return the one argument.  Raises Misused, with that text, if there is not exactly one."""
        if len(self.arguments) != 1:
            raise Misused(misuse)
        return self.arguments[0]

    def no_arguments(self, misuse: str) -> None:
        """Raises Misused, with that text, if there are arguments."""
        if self.arguments:
            raise Misused(misuse)


@dataclass(frozen=True)
class Command(Generic[Run]):
    """A command, or a group of commands: a group has no `run`."""

    path: tuple[str, ...]  # its words, such as ("member", "add")
    short: str  # what it does, in a line
    run: Run | None = None
    usage: str = ""  # arguments, as the usage line shows them
    long: str = ""
    flags: Mapping[str, Flag] = field(default_factory=dict)
    inherited: Mapping[str, Flag] = field(default_factory=dict)  # flags of all commands in a group
    is_offline: bool = False  # works on files: endpoints and environment are not read

    @property
    def name(self) -> str:
        return " ".join(self.path)


@dataclass(frozen=True)
class Catalog(Generic[Run]):
    """Which module has the commands that begin with a word, in its `COMMANDS`."""

    package: str
    modules: Mapping[str, str]  # by first word: `module` or `module:LIST`, relative to `package`
    additions: frozenset[str] = frozenset()  # first words that etcd's program does not have

    def commands_of(self, word: str) -> list[Command[Run]]:
        """The commands that begin with this word; if there is a group, it comes first."""
        name = self.modules.get(word)
        if name is None:
            return []
        module, _, listed = name.partition(":")
        relative = module if module.startswith(".") else f".{module}"
        commands = getattr(import_module(relative, self.package), listed or "COMMANDS")
        return [command for command in commands if command.path[0] == word]

    def all_commands(self) -> list[Command[Run]]:
        """Every command that can be run, without groups.  Imports all modules."""
        return [one for word in self.modules for one in self.commands_of(word) if one.run]

    def find(self, words: Sequence[str]) -> tuple[Command[Run] | None, list[Command[Run]]]:
        """The command or group that the words name, and the commands of the group.

        A word may be cut short if only one command begins so (cobra.EnablePrefixMatching).
        Commands that etcd's program has come before additions, so its abbreviations keep working.
        The first result is None if no command has this name, or if a group has no entry of its own.
        """
        if not words:
            return None, []
        known = self.modules.keys()
        word = _complete(words[0], known - self.additions)
        commands = self.commands_of(word if word in known else _complete(word, known))
        within = [command.path[1] for command in commands if len(command.path) > 1]
        for command in commands:
            if len(words) > 1 and command.path[1:] == (_complete(words[1], within),):
                return command, []
        if commands and len(commands[0].path) == 1:
            return commands[0], commands[1:]
        return None, commands


def _complete(word: str, names: Iterable[str]) -> str:
    """The only name that begins with this word; the word itself if there is none or several."""
    found = [name for name in names if name.startswith(word)]
    return found[0] if len(found) == 1 and word not in names else word


@dataclass(frozen=True)
class CommandWords:
    """Reads arguments by the flags that every command of a program takes.

    Source: github.com/spf13/cobra (command.go: stripFlags, argsMinusFirstX).
    """

    flags: Mapping[str, Flag]
    unknown_take_values: bool  # whether the word after an unknown flag is its value, as for cobra

    def find(self, arguments: Sequence[str]) -> list[str]:
        """The first two words that are neither flags nor values of flags."""
        found: list[str] = []
        rest = list(arguments)
        while rest and len(found) < 2:
            word = rest.pop(0)
            if word == "--":
                break
            if not word.startswith("-") or word == "-":
                found.append(word)
            elif self._takes_value(word) and rest:
                rest.pop(0)
        return found

    def remove(self, arguments: Sequence[str], path: Sequence[str]) -> list[str]:
        """The arguments without the words that name the command."""
        left = list(path)
        rest = list(arguments)
        kept: list[str] = []
        while rest:
            word = rest.pop(0)
            if left and word == left[0]:
                left.pop(0)
                continue
            kept.append(word)
            if word.startswith("-") and self._takes_value(word) and rest:
                kept.append(rest.pop(0))
            if word == "--":
                break
        return kept + rest

    def _takes_value(self, word: str) -> bool:
        """Whether a flag's value is the next word."""
        if "=" in word or word in ("-", "--"):
            return False
        if word.startswith("--"):
            flag = self.flags.get(word[2:])
        else:
            flag = next((one for one in self.flags.values() if one.short == word[1]), None)
            if len(word) > 2:  # the value follows its letter: -wjson
                return False
        return self.unknown_take_values if flag is None else flag.type != ""
