"""Write docs/reference/python from the docstrings of the public modules.

Run it after changing one: `python scripts/generate/reference.py`.  Examples in docstrings become
blocks that tests/docs runs: so they must work in an async function that has a `client`, `trio` and
`trioetcd`, each by itself.
"""

import ast
import inspect
import re
import subprocess
import sys
import textwrap
from annotationlib import Format, get_annotations
from collections.abc import Callable, Iterable, Iterator
from dataclasses import MISSING, is_dataclass
from functools import cached_property
from importlib import import_module
from itertools import groupby, takewhile
from pathlib import Path
from types import ModuleType
from typing import Any, get_overloads

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT))

from trioetcd.errors import EtcdError  # noqa: E402
from trioetcd.server.config.flag import flags_of  # noqa: E402

TARGET = ROOT / "docs" / "reference" / "python"
MODULES = (
    "trioetcd",
    *(
        f"trioetcd.{name}"
        for name in (
            "client",
            "op",
            "errors",
            "aio",
            "blocking",
            "testing",
        )
    ),
)
WIDTH = 96  # of a signature's line
NO_BREAK = "\N{NO-BREAK SPACE}"
BLOCK = re.compile(r"Abstract(Async)?ContextManager\[(.*)\]")
STARS: dict[Any, str] = {
    inspect.Parameter.VAR_POSITIONAL: "*",
    inspect.Parameter.VAR_KEYWORD: "**",
}
FIRST = ("Client", "open_client", "Node", "open_node")  # on their pages
OWN_PROCESS = ("trioetcd.aio", "trioetcd.blocking", "trioetcd.testing")  # their examples
SIBLINGS = {"PriorityQueue": "Queue"}  # the second class shows the methods that both inherit
SUBSETS = {
    "Fenced": "Client"
}  # the first class has some of the second's methods, and links to them
ACCEPTED_TYPES = {  # of the fields that convert their values
    "_OptionalPath": "str | Path | None",
    "FileName": "str | Path",
    "Texts": "tuple[str, ...] | list[str]",
    "TextsByName": "Mapping[str, tuple[str, ...] | list[str]]",
}


def public_names(module: ModuleType) -> list[str]:
    return sorted(module.__all__, key=str.lower)


# -- Prose


def markdown(doc: str | None, role: str = "waits") -> str:
    """A docstring: examples become blocks, `Raises:` a list."""
    if not doc:
        return ""
    parts = re.split(r"\n\n+", inspect.cleandoc(doc))
    parts = [part for part in parts if not part.startswith("Invariant:")]
    shown = []
    for is_code, group in groupby(parts, _is_code):
        if is_code:
            code = textwrap.dedent("\n\n".join(group))
            shown.append(f"```python {role}\n{code}\n```")
        else:
            shown += map(_paragraph, group)
    return "\n\n".join(shown)


def _is_code(text: str) -> bool:
    """Whether a paragraph is Python: one that is indented, or a call without a word around it."""
    try:
        parsed = ast.parse(textwrap.dedent(text))
    except SyntaxError:
        return False
    return not all(
        isinstance(one, ast.Expr) and isinstance(one.value, ast.Name) for one in parsed.body
    )


def _paragraph(text: str) -> str:
    if text.startswith("Raises:\n"):
        items = re.split(r"\n(?=\S)", textwrap.dedent(text.partition("\n")[2]))
        return "Raises:\n\n" + "\n".join(f"- {_raised(item)}" for item in items)
    if text.startswith("    ") or ("\n    " in text and "  " in text.partition("\n")[0]):
        return f"```text\n{textwrap.dedent(text)}\n```"
    return " ".join(text.split())


def _raised(item: str) -> str:
    names, colon, why = " ".join(item.split()).partition(": ")
    return f"`{names}`{colon}{why}"


# -- Signatures


def signature(name: str, function: Callable[..., Any]) -> str:
    """As in a definition, in lines of a readable width; `async with` before what is a block."""
    found = inspect.signature(function, annotation_format=Format.STRING)
    before, returned = _manner(function, _word(found.return_annotation))
    public = (one for key, one in found.parameters.items() if key != "self" and key[0] != "_")
    shown = list(_parameters(public))
    line = f"{before}{name}({', '.join(shown)}){returned}"
    if len(line) <= WIDTH:
        return line
    lines = textwrap.fill(
        ", ".join(shown).replace(" ", NO_BREAK).replace(f",{NO_BREAK}", ", "),
        WIDTH,
        initial_indent="    ",
        subsequent_indent="    ",
        break_long_words=False,
    )
    return f"{before}{name}(\n{lines.replace(NO_BREAK, ' ')}\n){returned}"


def _manner(function: Callable[..., Any], returned: str) -> tuple[str, str]:
    """What a call begins with, and what it gives."""
    ending = f" -> {returned}" if returned else ""
    if inspect.iscoroutinefunction(function):
        return "await ", ending
    if (block := BLOCK.fullmatch(returned)) is not None:
        return ("async with " if block[1] else "with "), f" -> {block[2]}"
    wrapped = inspect.unwrap(function)
    given = returned.partition("[")[2][:-1]
    if wrapped is not function and inspect.isasyncgenfunction(wrapped):
        return "async with ", f" -> {given}"
    if wrapped is not function and inspect.isgeneratorfunction(wrapped):
        return "with ", "" if given == "None" else f" -> {given}"
    return "", ending


def _parameters(found: Iterable[inspect.Parameter]) -> Iterator[str]:
    is_named = False
    for one in found:
        if one.kind is one.KEYWORD_ONLY and not is_named:
            yield "*"
        is_named = is_named or one.kind in (one.KEYWORD_ONLY, one.VAR_POSITIONAL)
        stars = STARS.get(one.kind, "")
        kind = "" if one.annotation is one.empty else f": {_word(one.annotation)}"
        shown = "..." if callable(one.default) else repr(one.default)
        yield f"{stars}{one.name}{kind}" + ("" if one.default is one.empty else f" = {shown}")


def _word(annotation: object) -> str:
    if annotation is inspect.Signature.empty:
        return ""
    text = annotation if isinstance(annotation, str) else inspect.formatannotation(annotation)
    return text.strip("'\"")


# -- Classes


class Shown:
    """A class, as the reference shows it."""

    def __init__(self, name: str, kind: type) -> None:
        self.name = name
        self.kind = kind

    @cached_property
    def _tree(self) -> ast.ClassDef:
        source = textwrap.dedent(inspect.getsource(self.kind))
        [found] = ast.parse(source).body
        assert isinstance(found, ast.ClassDef)
        return found

    def text(self) -> str:
        doc = self.kind.__doc__ or ""
        is_made_up = doc.startswith(f"{self.kind.__name__}(")  # by `dataclass`
        parts = [f"## {self.name}", "" if is_made_up else markdown(doc), *self._attributes()]
        return "\n\n".join(filter(None, [*parts, *self._members()]))

    def _attributes(self) -> Iterator[str]:
        lines = inspect.getsource(self.kind).splitlines()
        rows = [
            f"| `{name}` | {self._type(name, kind)} | {self._meaning(name, lines, line)} |"
            for name, kind, line in self._assigned()
        ]
        if rows:
            yield "\n".join(["| Attribute | Type | Description |", "|---|---|---|", *rows])

    def _meaning(self, name: str, lines: list[str], line: int) -> str:
        """An attribute's comment, after the description of its flag if it has one."""
        comment = _comment(lines, line - 1)
        flags = flags_of(self.kind) if is_dataclass(self.kind) else {}
        if name not in flags:
            return comment
        as_field = {f"--{flag.name}": f"`{field}`" for field, flag in flags.items()}
        meaning = flags[name].meaning.replace(" (trioetcd only)", "")
        meaning = re.sub(r"--[\w-]+", lambda found: as_field.get(found[0], found[0]), meaning)
        return f"{meaning} {comment}".rstrip()

    def _type(self, name: str, kind: ast.expr | None) -> str:
        """Of an attribute, with its default."""
        field = getattr(self.kind, "__dataclass_fields__", {}).get(name)
        default = getattr(self.kind, "_field_defaults", {}).get(name, MISSING)
        default = field.default if field is not None else default
        shown = "" if default is MISSING else f" = {default!r}"
        word = "" if kind is None else ast.unparse(kind)
        word = ACCEPTED_TYPES.get(word, word)
        return word and f"`{word}{shown}`".replace("|", "\\|")

    def _assigned(self) -> Iterator[tuple[str, ast.expr | None, int]]:
        """Fields, and what `__init__` sets: name, type and line."""
        for one in self._tree.body:
            match one:
                case ast.AnnAssign(ast.Name(name), kind) if not name.startswith("_"):
                    yield name, kind, one.lineno
            if isinstance(one, ast.FunctionDef) and one.name == "__init__":
                yield from _set_by(one)

    def _members(self) -> Iterator[str]:
        if whole := SUBSETS.get(self.name):
            names = (name for name in dir(self.kind) if not name.startswith("_"))
            links = (f"[`{name}`](#{whole.lower()}{name})" for name in names)
            yield f"Its methods are {', '.join(links)}."
            return
        sibling = SIBLINGS.get(self.name)
        if sibling:
            yield f"It also has all other methods of [`{sibling}`](#{sibling.lower()})."
        for name in sorted(vars(self.kind)) if sibling else dir(self.kind):
            member = inspect.getattr_static(self.kind, name)
            if name.startswith("_") or not _is_ours(self.kind, name):
                continue
            if inspect.isfunction(member):
                yield function_text(f"{self.name}.{name}", member, "###")
            elif isinstance(member, property | cached_property):
                read = member.fget if isinstance(member, property) else member.func
                assert read is not None
                word = get_annotations(read, format=Format.STRING).get("return", "")
                yield f"### {self.name}.{name}\n\n`{word}` {markdown(read.__doc__)}".rstrip()


def _set_by(function: ast.FunctionDef) -> Iterator[tuple[str, ast.expr | None, int]]:
    for one in ast.walk(function):
        match one:
            case ast.Assign(targets=[ast.Attribute(value=ast.Name("self"), attr=name)]):
                if not name.startswith("_"):
                    yield name, None, one.lineno
            case ast.AnnAssign(target=ast.Attribute(value=ast.Name("self"), attr=name)):
                if not name.startswith("_"):
                    yield name, one.annotation, one.lineno


def _comment(lines: list[str], at: int) -> str:
    """The comment at the end of a line, or else those directly above it."""
    above = takewhile(lambda line: line.lstrip().startswith("# "), reversed(lines[:at]))
    text = lines[at].partition("  # ")[2] or " ".join(one.lstrip()[2:] for one in [*above][::-1])
    return text.replace("|", "\\|")


def _is_ours(kind: type, name: str) -> bool:
    home = next(base for base in kind.__mro__ if name in vars(base))
    return home.__module__.startswith("trioetcd.")


def function_text(name: str, function: Callable[..., Any], mark: str, role: str = "waits") -> str:
    short = name.rpartition(".")[2]
    forms = "\n".join(signature(short, one) for one in get_overloads(function) or [function])
    return f"{mark} {name}\n\n```\n{forms}\n```\n\n{markdown(function.__doc__, role)}".rstrip()


# -- Pages


def page(module_name: str) -> str:
    module = import_module(module_name)
    role = "program" if module_name in OWN_PROCESS else "waits"
    names = public_names(module)
    parts = [f"# {module_name}", markdown(module.__doc__, role)]
    if module_name == "trioetcd.errors":
        parts.append(table_of_errors(module, names))
    else:
        homes = {name: home_of(module_name, name) for name in names}
        elsewhere = [(name, home) for name, home in homes.items() if home != module_name]
        own = [name for name, home in homes.items() if home == module_name]
        own.sort(key=lambda name: (name not in FIRST, name.lower()))
        links = [table_of_links(module, elsewhere)] if elsewhere else []
        texts = [text_of(name, getattr(module, name), role) for name in own]
        parts += links + texts if module_name == "trioetcd" else texts + links
    return "\n\n".join(parts) + "\n"


def home_of(module_name: str, name: str) -> str:
    """The module whose page describes the name."""
    thing = getattr(import_module(module_name), name)
    if inspect.ismodule(thing):
        return f"trioetcd.{name}"
    if module_name in ("trioetcd.aio", "trioetcd.blocking") and inspect.isclass(thing):
        is_proxy = name in import_module("trioetcd.client").__all__
        return "trioetcd.client" if is_proxy else module_name
    for home in ("trioetcd.errors", "trioetcd.op", "trioetcd.client"):
        if home == module_name or getattr(import_module(home), name, None) is thing:
            return home
    return module_name


def _is_error(thing: object) -> bool:
    return inspect.isclass(thing) and issubclass(thing, Exception)


def table_of_links(module: ModuleType, names: list[tuple[str, str]]) -> str:
    """Only the package's own page repeats the summaries.  The others just link to the names."""
    links, rows = [], []
    for name, home in names:
        thing = getattr(module, name)
        is_whole = inspect.ismodule(thing) or home == "trioetcd.errors"
        link = f"{home}.md" + ("" if is_whole else f"#{name.lower()}")
        links.append(f"[`{name}`]({link})")
        rows.append(f"| {links[-1]} | {meaning(thing)} |")
    if module.__name__ != "trioetcd":
        return f"## Described elsewhere\n\nThis module also exports {', '.join(links)}."
    return "\n".join(["## Described elsewhere", "", "| Name | Summary |", "|---|---|", *rows])


def meaning(thing: object) -> str:
    """The first sentence about it; of an error without any, the server's words."""
    doc = vars(thing).get("__doc__") if inspect.isclass(thing) else inspect.getdoc(thing)
    text = markdown(doc).partition("\n")[0]
    return re.split(r"(?<=\.) ", text)[0] or f"“{getattr(thing, 'text', '')}”"


def table_of_errors(module: ModuleType, names: list[str]) -> str:
    rows = []
    for name in names:
        kind = getattr(module, name)
        status = kind.status.name if issubclass(kind, EtcdError) and kind.text else ""
        bases = ", ".join(one.__name__ for one in kind.__bases__)
        words = f"“{kind.text}” " if getattr(kind, "text", "") and vars(kind)["__doc__"] else ""
        rows.append(f"| `{name}` | {bases} | {status} | {words}{meaning(kind)} |")
    header = "| Name | Base classes | gRPC status | Message and meaning |"
    return "\n".join(["## Errors", "", header, "|---|---|---|---|", *rows])


def text_of(name: str, thing: Any, role: str) -> str:
    if inspect.isclass(thing):
        return Shown(name, thing).text()
    if inspect.isroutine(thing):
        original = getattr(import_module("trioetcd.client"), name, thing)
        if original is not thing and original.__doc__ == thing.__doc__:
            link = f"[`trioetcd.{name}`](trioetcd.client.md#{name})"
            return f"## {name}\n\n```\n{signature(name, thing)}\n```\n\nIt works like {link}."
        return function_text(name, thing, "##", role)
    return f"## {name}\n\n```\n{alias_doc(name)}\n```"


def alias_doc(name: str) -> str:
    """What stands below the definition of a type that is no class."""
    sources = (path.read_text() for path in (ROOT / "trioetcd" / "client").rglob("*.py"))
    found = (re.search(rf'^{name} = [^\n]*\n"""(.*?)"""', text, re.M | re.S) for text in sources)
    return next(one[1].strip() for one in found if one is not None)


def pages() -> dict[Path, str]:
    return {TARGET / f"{name}.md": formatted(page(name)) for name in MODULES}


def formatted(text: str) -> str:
    """With its examples as ruff writes them."""
    command = [sys.executable, "-m", "ruff", "format", "--stdin-filename", "page.md", "-"]
    done = subprocess.run(command, input=text, capture_output=True, text=True, cwd=ROOT)
    done.check_returncode()
    return done.stdout


if __name__ == "__main__":
    TARGET.mkdir(parents=True, exist_ok=True)
    for path, text in pages().items():
        path.write_text(text)
