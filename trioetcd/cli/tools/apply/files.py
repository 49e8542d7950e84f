"""Finds and reads the files that the arguments of `apply` name.

A directory stands for the YAML and JSON files in it and below it.  Hidden names are left out, such
as `.git`, and `..data` in a mounted ConfigMap, whose visible names are symbolic links into it.
Whatever else cannot be read is an error, because --prune would delete the keys of a missed file.
"""

import os
import stat
from collections.abc import Iterable, Iterator
from typing import BinaryIO

from trioetcd.cli.errors import CommandFailed, Exit
from trioetcd.cli.text_lines import CONFIGURATION_BYTES, read_configuration, read_limited
from trioetcd.cli.tools.apply.desired import File

SUFFIXES = (".yaml", ".yml", ".json")


def read_files(arguments: Iterable[str], stdin: BinaryIO) -> Iterator[File]:
    """Each file once, however many names lead to it.  Raises CommandFailed."""
    seen: set[str] = set()
    for argument in arguments:
        name = argument
        try:
            for path in _paths(argument):
                name = "standard input" if path == "-" else path
                real = path if path == "-" else os.path.realpath(path)
                if real not in seen:
                    seen.add(real)
                    yield File(name, _contents(path, stdin))
        except OSError as error:
            text = f"cannot read {error.filename or name}: {error.strerror}"
            raise CommandFailed(text, Exit.INVALID_INPUT) from error


def _contents(path: str, stdin: BinaryIO) -> bytes:
    return read_limited(stdin, CONFIGURATION_BYTES) if path == "-" else read_configuration(path)


def _paths(argument: str) -> list[str]:
    if argument == "-" or not os.path.isdir(argument):
        return [argument]
    if paths := list(_below(argument, set())):
        return paths
    text = f"the directory {argument} has no file that ends in .yaml, .yml or .json"
    raise CommandFailed(text, Exit.INVALID_INPUT)


def _below(directory: str, visited: set[str]) -> Iterator[str]:
    """`visited` has the real paths of directories, because symbolic links may form a cycle."""
    if (real := os.path.realpath(directory)) in visited:
        return
    visited.add(real)
    for name in sorted(os.listdir(directory)):
        if name.startswith("."):
            continue
        path = os.path.join(directory, name)
        mode = os.stat(path).st_mode  # it fails for a broken link, which may stand for a directory
        if stat.S_ISDIR(mode):
            yield from _below(path, visited)
        elif name.lower().endswith(SUFFIXES):
            if not stat.S_ISREG(mode):  # reading a pipe could wait for ever
                raise OSError(None, "not a regular file", path)
            yield path
