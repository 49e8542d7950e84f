"""The public interface, which is what the manual shows: names, parameters, commands and flags.

    python -m tests.promises.interface

writes the record `interface.json` from the last release's manual.  Run it after a release is added
to `history.py`, and after a change to `REMOVED`.
"""

import ast
import json
import pkgutil
import re
import tempfile
from collections.abc import Iterator
from pathlib import Path

from tests.promises.history import LAST_RELEASE, unpack

# By name: the parameters of a function, the flags of a command, or None.  A parameter is written
# as `a`, `*b` or `**c`, with `=` after it if it has a default, and `only ` before it if it can only
# be passed by its name.
type Interface = dict[str, list[str] | None]

RECORD = Path(__file__).with_name("interface.json")
# What the last release's manual shows and today's code lacks, and the words with which
# CHANGELOG.md announces that.
REMOVED: dict[str, str] = {}


def promised() -> Interface:
    """What the last release's manual shows, without the announced removals."""
    with tempfile.TemporaryDirectory() as folder:
        unpack(LAST_RELEASE, Path(folder), "docs")
        found = documented(Path(folder, "docs"))
    for name in REMOVED:
        del found[name]
    return found


def documented(docs: Path) -> Interface:
    """What the users' pages in this folder show."""
    pages = [path for path in docs.rglob("*.md") if path.parent != docs / "internals"]
    found: Interface = {}
    for path in docs.glob("reference/python/*.md"):
        found.update(_python_reference(path.stem, path.read_text("utf-8")))
    prose = "\n".join(path.read_text("utf-8") for path in pages)
    found = dict.fromkeys(_mentioned(prose, found)) | found
    found |= _commands((docs / "reference/commands.md").read_text("utf-8"))
    accepted = (docs / "reference/serve.md").read_text("utf-8").partition("\n## Refused")[0]
    found["trioetcd serve"] = _flags(accepted)
    fixtures = re.findall(r"(?m)^\| `(etcd\w*)` \|", (docs / "testing.md").read_text("utf-8"))
    return found | {f"fixture {name}": None for name in fixtures}


def exists(name: str) -> bool:
    """Whether today's package has this dotted name."""
    try:
        pkgutil.resolve_name(name)
    except AttributeError, ImportError:
        return False
    return True


def _sections(page: str) -> Iterator[tuple[str, str]]:
    """Each heading below the title, and the text up to the next one."""
    parts = re.split(r"(?m)^#{2,} (.*)\n", page)
    return zip(parts[1::2], parts[2::2], strict=True)


def _python_reference(module: str, page: str) -> Iterator[tuple[str, list[str] | None]]:
    for heading, text in _sections(page):
        if heading in ("Described elsewhere", "Errors"):
            names = re.findall(r"(?m)(?:^\| |\[)`(\w+)`", text)
            yield from ((f"{module}.{name}", None) for name in names)
            continue
        yield f"{module}.{heading}", _parameters(heading.rpartition(".")[2], text)
        if "| Attribute |" in text:
            names = re.findall(r"(?m)^\| `(\w+)` \|", text)
            yield from ((f"{module}.{heading}.{name}", None) for name in names)


def _parameters(name: str, text: str) -> list[str] | None:
    """Those of the signature with which the text begins.  Overloads are merged."""
    block = re.match(r"\n```\n(.*?)\n```", text, re.DOTALL)
    start = rf"(?m)^(?:await |async with |with )?{name}(?=\()"
    before, *forms = re.split(start, block[1] if block else "")
    if before or not forms:
        return None
    *others, last = map(_parameters_of, forms)
    in_all = set(last).intersection(*others)
    return [one if one in in_all else one.removesuffix("=") + "=" for one in last]


def _parameters_of(signature: str) -> list[str]:
    given = ast.parse(f"def f{signature.strip()}: ...").body[0].args
    places = [*given.posonlyargs, *given.args]
    required = len(places) - len(given.defaults)
    return [
        *(one.arg + "=" * (place >= required) for place, one in enumerate(places)),
        *([f"*{given.vararg.arg}"] if given.vararg else []),
        *(
            f"only {one.arg}" + "=" * (default is not None)
            for one, default in zip(given.kwonlyargs, given.kw_defaults, strict=True)
        ),
        *([f"**{given.kwarg.arg}"] if given.kwarg else []),
    ]


def _mentioned(prose: str, reference: Interface) -> Iterator[str]:
    """The names in running text and examples.  Files and loggers look alike, but do not exist."""
    names = re.findall(r"\btrioetcd(?:\.[A-Za-z]\w*)+", prose)
    names += (f"trioetcd.compat.{name}" for name in re.findall(r"\betcd3(?:\.[A-Za-z]\w*)+", prose))
    names += (f"trioetcd.compat.etcd3.{name}" for name in re.findall(r"`(\w*Etcd3\w+)`", prose))
    # The reference has no sections for the methods that only the blocking classes have.
    for variable, method in re.findall(r"\b(client|watch)\.([a-z]\w*)", prose):
        if f"trioetcd.client.{variable.title()}.{method}" not in reference:
            names.append(f"trioetcd.blocking.{variable.title()}.{method}")
    return filter(exists, set(names))


def _commands(page: str) -> Interface:
    """`trioetcd ctl` and `trioetcd util` stand for the flags that all their commands have."""
    found: Interface = {}
    program = ""
    for heading, text in _sections(page.partition("\n## Exit statuses")[0]):
        quoted = re.findall(r"`(?:trioetcd )?([^`]+)`", heading)
        program = quoted[0] if heading.startswith("`trioetcd ") else program
        found |= {f"trioetcd {name}": _flags(text) for name in quoted}
        if "| Command |" in text:
            names = re.findall(r"(?m)^\| `([a-z][\w-]*(?: [a-z][\w-]*)*)", text)
            found |= {f"trioetcd {program} {name}": [] for name in names}
    return found


def _flags(text: str) -> list[str]:
    """The flags in the first column of tables, their older names, and those in lists of flags."""
    places = re.findall(r"(?m)^\| `-[^|]*|Older names?: [^|]*|^These flags .*", text)
    return sorted(set(re.findall(r"`(--?[\w-]+)`", " ".join(places))))


if __name__ == "__main__":
    lines = [f"{json.dumps(name)}: {json.dumps(has)}" for name, has in sorted(promised().items())]
    RECORD.write_text("{\n" + ",\n".join(lines) + "\n}\n", "utf-8")
