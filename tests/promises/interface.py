"""The public interface as data: names, parameters, and flags.

    python tests/promises/interface.py > tests/promises/interface-N.json

writes that of the source beside it, at a release.
"""

from __future__ import annotations

import inspect
import json
import sys
from enum import EnumType
from importlib import import_module
from pathlib import Path

MODULES = (
    *("trioetcd", "trioetcd.client", "trioetcd.op", "trioetcd.aio", "trioetcd.blocking"),
    *("trioetcd.errors", "trioetcd.testing", "trioetcd.compat.etcd3"),
)


def interface() -> dict[str, list[str] | None]:
    """By name: parameters or flags; None for what takes neither."""
    found: dict[str, list[str] | None] = {}
    for module in map(import_module, MODULES):
        names = getattr(module, "__all__", None) or dir(module)
        for name in names:
            if not name.startswith("_"):
                _describe(f"{module.__name__}.{name}", getattr(module, name), found)
    return found | _commands()


def _describe(name: str, thing: object, found: dict[str, list[str] | None]) -> None:
    found[name] = _parameters(thing)
    if inspect.isclass(thing):
        for attribute in dir(thing):
            if not attribute.startswith("_"):
                value = getattr(thing, attribute, None)
                found[f"{name}.{attribute}"] = (
                    None if inspect.isclass(value) else _parameters(value)
                )


def _parameters(thing: object) -> list[str] | None:
    """Each as it is written in a definition: `a`, `b=`, `*`, `c=`, `**d`."""
    if not callable(thing):
        return None
    if isinstance(thing, EnumType):  # from Python 3.12 on, it reports only `*values`
        thing = type(thing).__call__.__get__(thing)
    try:
        parameters = inspect.signature(thing).parameters.values()
    except (TypeError, ValueError):
        return None
    shown = []
    for one in parameters:
        stars = {one.VAR_POSITIONAL: "*", one.VAR_KEYWORD: "**"}.get(one.kind, "")
        only = "only " if one.kind is one.KEYWORD_ONLY else ""
        shown.append(f"{only}{stars}{one.name}" + "=" * (one.default is not one.empty))
    return shown


def _commands() -> dict[str, list[str] | None]:
    flags = import_module("trioetcd.server.config.flags").BY_NAME
    found: dict[str, list[str] | None] = {"trioetcd serve": sorted(flags)}
    everywhere = import_module("trioetcd.cli.ctl.flags").GLOBAL
    for command in import_module("trioetcd.cli.ctl.command").all_commands():
        found[f"trioetcd ctl {command.name}"] = sorted(
            {*everywhere, *command.inherited, *command.flags}
        )
    for command in import_module("trioetcd.cli.util.command").all_commands():
        found[f"trioetcd util {' '.join(command.path)}"] = sorted(command.flags)
    return found


if __name__ == "__main__":
    sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
    print("{")
    lines = [f"{json.dumps(name)}: {json.dumps(has)}" for name, has in sorted(interface().items())]
    print(",\n".join(lines))
    print("}")
