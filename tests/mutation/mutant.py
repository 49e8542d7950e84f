"""One change to one function: its name, and how it is put into a running process."""

import gc
import re
from collections import Counter
from collections.abc import Iterable, Iterator
from importlib import import_module
from pathlib import Path
from types import CodeType, FunctionType
from typing import NamedTuple

from tests.mutation.areas import ROOT

CONTEXT_TOKENS = 8  # in a name, on each side of the change
MAX_CHANGE_CHARACTERS = 60


class Mutant(NamedTuple):
    """The source of `path`, with `text` instead of the characters from `start` to `end`."""

    path: str
    function: str
    operator: str
    first_line: int  # a test that runs none of these lines cannot notice the mutant
    last_line: int
    start: int
    end: int
    text: str


def by_name(mutants: Iterable[Mutant], source: str) -> dict[str, Mutant]:
    """Name the mutants of a file by their text, so that a name stays valid when lines move."""
    named, counts = {}, Counter()
    for mutant in mutants:
        name = f"{Path(mutant.path).stem}.{mutant.function}: {_difference(mutant, source)}"
        counts[name] += 1
        named[name if counts[name] == 1 else f"{name} ({counts[name]})"] = mutant
    return named


def _difference(mutant: Mutant, source: str) -> str:
    """For example, `reply.index = log.«committed → last_index»`."""
    before = source[: mutant.start].rpartition("\n")[2]
    after = source[mutant.end :].partition("\n")[0]
    old = _tokens(before + source[mutant.start : mutant.end] + after)
    new = _tokens(before + mutant.text + after)
    head, tail = [], []
    while old and new and old[0] == new[0]:
        head.append(old.pop(0))
        new.pop(0)
    while old and new and old[-1] == new[-1]:
        tail.insert(0, old.pop())
        new.pop()
    change = " → ".join("".join(tokens)[:MAX_CHANGE_CHARACTERS] for tokens in (old, new))
    return "".join([*head[-CONTEXT_TOKENS:], f"«{change}»", *tail[:CONTEXT_TOKENS]]).strip()


def _tokens(code: str) -> list[str]:
    return re.findall(r"\w+|[<>=!]+|.", " ".join(re.sub(r"  # .*", "", code).split()))


class LoadedModule:
    """An imported module whose functions can be mutated in memory."""

    def __init__(self, path: str) -> None:
        name = path.removeprefix("trioetcd/").removesuffix(".py").replace("/", ".")
        self._filename = import_module(f"trioetcd.{name}").__file__
        self._source = (ROOT / path).read_text(encoding="utf-8")
        self._functions = [
            candidate
            for candidate in gc.get_objects()
            if type(candidate) is FunctionType and candidate.__code__.co_filename == self._filename
        ]

    def compile(self, mutant: Mutant) -> tuple[FunctionType, CodeType]:
        """Return the function and its new code.  Replacing the code reaches every caller."""
        source = self._source[: mutant.start] + mutant.text + self._source[mutant.end :]
        functions = {_definition(function.__code__): function for function in self._functions}
        *_, code = (  # a property's getter and setter have the same name
            code
            for code in _nested(compile(source, self._filename, "exec", dont_inherit=True))
            if code.co_qualname == mutant.function and code.co_firstlineno <= mutant.first_line
        )
        return functions[_definition(code)], code


def _definition(code: CodeType) -> tuple[str, int]:
    return code.co_qualname, code.co_firstlineno


def _nested(code: CodeType) -> Iterator[CodeType]:
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield constant
            yield from _nested(constant)
