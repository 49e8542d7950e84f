#!/usr/bin/env python3
"""Write the reference pages of the command line from the code: docs/reference/.

    .venv/bin/python scripts/generate/flags.py

Run it after a change of a flag or a command; tests/docs/test_reference.py compares.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import yaml

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT))

from trioetcd.cli import pflag  # noqa: E402
from trioetcd.cli.ctl import command as ctl  # noqa: E402
from trioetcd.cli.ctl.flags import GLOBAL  # noqa: E402
from trioetcd.cli.proxies.gateway import FLAGS as GATEWAY_FLAGS  # noqa: E402
from trioetcd.cli.proxies.grpc_proxy_flags import FLAGS as PROXY_FLAGS  # noqa: E402
from trioetcd.cli.util import command as util  # noqa: E402
from trioetcd.server.config import feature_gates  # noqa: E402
from trioetcd.server.config.checks import NO_EFFECT, REFUSED  # noqa: E402
from trioetcd.server.config.file import NO_KEYS, SECTIONS  # noqa: E402
from trioetcd.server.config.flag import (  # noqa: E402
    Flag,
    show_value,
    variable,
)
from trioetcd.server.config.flags import ANCIENT, BY_NAME, FLAGS  # noqa: E402

FOLDER = ROOT / "docs" / "reference"
MADE = "<!-- Made by scripts/generate/flags.py: change the code, not this page. -->\n"

SERVE = f"""{MADE}
# Flags of `trioetcd serve`

`trioetcd serve` has etcd's flags, with the same names and defaults, and adds some of its own.
[etcd.yaml](etcd.yaml) shows the same settings as a configuration file.

Write durations as `300ms`, `5m` or `2h45m`, and separate the items of a list with commas. A boolean
flag needs no value, so `--auto-tls` is the same as `--auto-tls=true`.

## Flags, variables and the configuration file

If you give `--config-file` or `ETCD_CONFIG_FILE`, the member takes its settings from that file, and
logs which flags and variables it ignores. It also warns of each unknown key in the file, and
suggests the most similar key. A number in the file may have an exponent, as in `8e9`.

Without a file, you can mix flags and variables, but it is an error to give one setting both ways:
`conflicting environment variable "ETCD_NAME" is shadowed by corresponding command-line flag`.

If you repeat a flag, its last value applies. It is an error to give a flag under both its current
name and an older name.
"""

COMMANDS = f"""{MADE}
# Commands of `trioetcd ctl` and `trioetcd util`

Add `--help` to a command for its full description. The flags that all commands of `ctl` share also
have variables, such as `ETCDCTL_COMMAND_TIMEOUT` for `--command-timeout`.
"""

FILE = """\
# Configuration of a member, with every key and its default.  To set one, remove its `#`.
#
#     trioetcd serve --config-file etcd.yaml
#
# With a file, flags and ETCD_* variables are ignored.  Write durations with their unit.
# Made by scripts/generate/flags.py.
"""

FEATURE_GATES = """
## Feature gates

A feature gate turns optional behaviour on or off, as in
`--feature-gates=InitialCorruptCheck=true,LeaseCheckpoint=true`.

"""

GATES = {
    "InitialCorruptCheck": "A starting member compares its data with its peers' before it serves.",
    "CompactHashCheck": "The leader compares the hashes that the members compute in compactions.",
    "LeaseCheckpoint": "Leases keep their remaining time when the leader changes.",
    "LeaseCheckpointPersist": "This gate requires `LeaseCheckpoint`, and has no further effect.",
}

WITHOUT_EFFECT = """
## Accepted without effect

A member accepts these flags, so that command lines that were written for etcd keep working.

"""


def table(head: Sequence[str], rows: Iterator[Sequence[str]]) -> str:
    lines = [head, ["---"] * len(head), *rows]
    return "".join(f"| {' | '.join(line)} |\n" for line in lines)


def code(text: str) -> str:
    return f"`{text}`" if text else ""


def cell(text: str) -> str:
    """Without what ends a column."""
    return text.replace("|", "\\|").replace("\n", " ")


def has_effect(flag: Flag) -> bool:
    gate = feature_gates.FLAGS.get(flag.name)
    is_vain = flag.ignored or flag.name in (*NO_EFFECT, *REFUSED, "enable-v2")
    return not is_vain and (gate is None or gate in GATES)


def default(flag: Flag) -> str:
    if flag.name == "data-dir":
        return "${name}.etcd"
    return "" if flag.default == {} else show_value(flag.default)


def meaning(flag: Flag) -> str:
    older = ", ".join(f"`--{alias}`" for alias in flag.aliases)
    return cell(flag.meaning) + (f" Older name: {older}." if older else "")


def serve_page() -> str:
    parts = [SERVE]
    for section in dict.fromkeys(flag.section for flag in FLAGS):
        rows = [
            (f"`--{flag.name}`", f"`{variable(flag.name)}`", code(default(flag)), meaning(flag))
            for flag in FLAGS
            if flag.section == section and has_effect(flag) and flag.name != "version"
        ]
        if rows:
            head = ("Flag", "Variable", "Default", "Description")
            parts.append(f"\n## {section}\n\n{table(head, iter(rows))}")
    parts += [FEATURE_GATES, gates_text(), WITHOUT_EFFECT]
    vain = (flag for flag in FLAGS if not has_effect(flag) and flag.name not in REFUSED)
    rows = [(f"`--{flag.name}`", cell(flag.meaning)) for flag in vain if flag not in ANCIENT]
    parts.append(table(("Flag", "Reason"), iter(rows)))
    ancient = ", ".join(f"`--{flag.name}`" for flag in ANCIENT)
    parts.append(f"\nThese flags have had no effect since etcd 2: {ancient}.\n")
    parts.append("\n## Refused\n\nA member does not start if you use one of these features.\n\n")
    refused = ((f"`--{name}`", cell(BY_NAME[name].meaning)) for name in REFUSED)
    parts.append(table(("Flag", "Reason"), refused))
    return "".join(parts)


def gates_text() -> str:
    defaults = feature_gates.DEFAULTS
    rows = ((code(name), show_value(defaults[name]), effect) for name, effect in GATES.items())
    others = (name for name in defaults if name not in (*GATES, *feature_gates.GROUPS))
    return (
        f"{table(('Gate', 'Default', 'Effect'), rows)}\n"
        f"These gates are accepted, but have no effect: {', '.join(map(code, others))}.\n\n"
        "`AllAlpha` sets all gates that are off by default, and `AllBeta` sets all the others.\n"
    )


def in_file(flag: Flag) -> str:
    """A default as YAML has it."""
    value = flag.default
    if isinstance(value, bool | int):
        return show_value(value)
    text = show_value(value) if value != {} else ""
    is_plain = text[:1].isalnum() and yaml.safe_load(text) == text
    return text if is_plain else f"'{text}'"


def file_lines(keys: Mapping[str, str], indent: str) -> Iterator[str]:
    """`keys` maps a key to its flag."""
    for key, name in keys.items():
        flag = BY_NAME[name]
        if has_effect(flag):
            yield f"{indent}#{key}: {in_file(flag)}  # {flag.meaning}"


def file_page() -> str:
    lines = [FILE.rstrip()]
    for section in dict.fromkeys(flag.section for flag in FLAGS):
        flags = [flag for flag in FLAGS if flag.section == section and flag.name not in NO_KEYS]
        found = list(file_lines({flag.name: flag.name for flag in flags}, ""))
        lines += ["", f"# {section}", *found] if found else []
    for path, keys in SECTIONS.items():
        outer = "  " * (len(path) - 1)
        lines += [""] if len(path) == 1 else []
        lines += [f"{outer}{path[-1]}:", *file_lines(keys, outer + "  ")]
    return "\n".join(lines) + "\n"


def flag_rows(flags: Mapping[str, pflag.Flag]) -> Iterator[tuple[str, str, str]]:
    for name, flag in flags.items():
        short = f", `-{flag.short}`" if flag.short else ""
        yield f"`--{name}`{short}", code(flag.shown_default.strip('"')), cell(flag.help)


def commands_page() -> str:
    parts = [COMMANDS, "\n## `trioetcd ctl`\n\n"]
    rows = [
        (f"`{command.name} {cell(command.usage)}".rstrip() + "`", cell(command.short), own(command))
        for command in ctl.all_commands()
    ]
    head = ("Command", "Description", "Flags")
    parts.append(table(head, iter(rows)))
    parts.append("\n### Flags of every command\n\n")
    parts.append(table(("Flag", "Default", "Description"), flag_rows(GLOBAL)))
    parts.append("\n## `trioetcd util`\n\n")
    rows = [
        (f"`{' '.join(command.path)}`", cell(command.short), own(command))
        for command in util.all_commands()
    ]
    parts.append(table(head, iter(rows)))
    parts.append("\n## `trioetcd gateway start`\n\n")
    parts.append(table(("Flag", "Default", "Description"), flag_rows(GATEWAY_FLAGS)))
    parts.append("\n## `trioetcd grpc-proxy start`\n\n")
    parts.append(table(("Flag", "Default", "Description"), flag_rows(PROXY_FLAGS)))
    return "".join(parts)


def own(command: object) -> str:
    flags = {**getattr(command, "inherited", {}), **getattr(command, "flags", {})}
    return " ".join(f"`--{name}`" for name in flags)


def pages() -> dict[Path, str]:
    """Every page, by its path."""
    return {
        FOLDER / "serve.md": serve_page(),
        FOLDER / "commands.md": commands_page(),
        FOLDER / "etcd.yaml": file_page(),
    }


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    for path, text in pages().items():
        path.write_text(text, encoding="utf-8")
        print(path.relative_to(ROOT))
