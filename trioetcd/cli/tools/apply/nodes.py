"""Reads YAML or JSON as nodes, which keep the text of each value as typed, and its line.  Pure."""

import json
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from difflib import get_close_matches
from typing import NamedTuple

import yaml
from yaml import MappingNode, Node, ScalarNode, SequenceNode

from trioetcd.cli.formatting import shortened
from trioetcd.cli.text_lines import invisible_characters
from trioetcd.cli.tools.apply.json_nodes import LITERAL, TAG, compose_json, json_mistake
from trioetcd.wire.support.text import decode_text
from trioetcd.wire.support.yaml_files import compose_yaml

MAX_DEPTH = 100  # levels of mappings and lists
# PyYAML gives these tags to nodes without one.  Any other tag would be dropped without an effect.
_IMPLICIT = {"str", "int", "float", "bool", "null", "merge", "value", "yaml", "map", "seq"}
# An exponent is left out, because readers of JSON would change a hash such as 12e45.
_JSON_LITERAL = re.compile(r"true|false|null|(?!-0\Z)-?(0|[1-9][0-9]{0,99})(\.[0-9]+)?")
# What YAML 1.1, YAML 1.2 or Python reads as null, a boolean or a number.  Words such as
# `no` and times such as 12:30 are left out, because they are nearly always meant as text.
_LOOKALIKE = re.compile(
    r"|~|(?i:null|true|false)|None|NaN|-?Infinity"
    r"|(?i:[-+]?(\.inf|\.nan|0x[0-9a-f_]+|0o[0-7_]+|0b[01_]+"
    r"|([0-9][0-9_]*+(\.[0-9_]*+)?|\.[0-9][0-9_]*+)(e[-+]?[0-9]+)?))"
)
# Line breaks in YAML 1.1, which PyYAML folds, but characters in YAML 1.2 and in most editors.
_UNUSUAL_BREAK = re.compile("[\x85\u2028\u2029]")
# Text from a web page may have no-break spaces, which turn a mapping or a list into one value.
_GLUED = re.compile(r"(?m)(:|^ *-)\xa0")
_SYNTAX_ERRORS = (yaml.scanner.ScannerError, yaml.parser.ParserError, yaml.composer.ComposerError)
_SYNTAX_ADVICE = "check the indentation, and put text with special characters in single quotes"
_HASH_WORD = re.compile(r"[ \t]+#\w")  # such as #fff or #alerts
_NO_SPACE = "a no-break space (U+00A0) follows a colon or a dash; use a plain space, or add quotes"


class Place(NamedTuple):
    file: str
    line: int

    def __str__(self) -> str:
        return f"{self.file}, line {self.line}"


class Mistake(Exception):
    """A file cannot be applied, because of what it says in a line."""

    def __init__(self, where: Node | int, text: str) -> None:
        super().__init__(f"line {where if isinstance(where, int) else line_of(where)}: {text}")


def line_of(node: Node) -> int:
    line: int = node.start_mark.line + 1
    return line


def document(contents: bytes) -> Node:
    """The only document of a file.  Raises Mistake, as all functions here do."""
    try:
        source = decode_text(contents).text
    except UnicodeDecodeError as error:
        before = error.object[: error.start].decode(error.encoding, "replace")
        raise Mistake(before.count("\n") + 1, "this is not UTF-8; save the file as UTF-8") from None
    return compose_json(source) or _yaml_document(source)


def note_on_format(contents: bytes) -> str:
    """What to add to a mistake in a file that was meant as JSON, but had to be read as YAML."""
    with suppress(UnicodeDecodeError):
        if why := json_mistake(decode_text(contents).text):
            return f".  The file was read as YAML, because it is not valid JSON: {why}"
    return ""


def _yaml_document(source: str) -> Node:
    if unusual := _UNUSUAL_BREAK.search(source):
        code = f"{ord(unusual[0]):04X}"
        raise Mistake(
            source.count("\n", 0, unusual.start()) + 1,
            f"YAML takes U+{code} for a line break; to keep it, write \\u{code} in double quotes",
        )
    try:
        found = [node for node in compose_yaml(source) if not is_blank(node)]
    except yaml.reader.ReaderError as error:
        line = source.count("\n", 0, error.position) + 1
        raise Mistake(line, f"YAML does not allow the character U+{error.character:04X}") from None
    except yaml.MarkedYAMLError as error:
        raise _syntax_mistake(error, source) from None
    if not found:
        raise Mistake(1, "the file is empty")
    if len(found) > 1:
        raise Mistake(found[1], "a second document begins; give it a file of its own")
    return found[0]


def _syntax_mistake(error: yaml.MarkedYAMLError, source: str) -> Mistake:
    mark, began = error.problem_mark, error.context_mark
    assert mark is not None
    problem = str(error.problem)
    if "'\\t'" in problem:
        problem = "YAML does not allow a tab here; use spaces"
    elif isinstance(error, _SYNTAX_ERRORS):
        if began is not None and began.line != mark.line:
            problem += f", {error.context} that begins in line {began.line + 1}"
        problem += f"; {_SYNTAX_ADVICE}"
    if glued := _GLUED.search(source, 0, mark.index + 1):
        return Mistake(source.count("\n", 0, glued.start()) + 1, f"{_NO_SPACE} ({problem})")
    return Mistake(mark.line + 1, problem)


def is_blank(node: Node) -> bool:
    """Whether nothing was typed, as after `roles:` when all roles are commented out."""
    return node.tag == f"{TAG}null" and node.value == ""


def _is_plain(node: Node) -> bool:
    return isinstance(node, ScalarNode) and not node.style


def _require(node: Node, kind: type[Node], expected: str) -> None:
    if node.tag != LITERAL and node.tag.removeprefix(TAG) not in _IMPLICIT:
        tag = node.tag.replace(TAG, "!!")
        raise Mistake(node, f"the tag {tag} is not supported; if it is text, put it in quotes")
    if not isinstance(node, kind):
        raise Mistake(node, f"expected {expected}")


def text(node: Node, expected: str = "a single value") -> str:
    _require(node, ScalarNode, expected)
    if is_blank(node):
        _require_nothing_typed(node)
    if _is_plain(node) and _GLUED.search(node.value):
        raise Mistake(node, _NO_SPACE)
    try:  # JSON writes a character above U+FFFF as two escapes, which PyYAML does not join
        return str(node.value).encode("utf-16", "surrogatepass").decode("utf-16")
    except UnicodeDecodeError:
        raise Mistake(node, "an escape stands for half of a surrogate pair") from None


def _require_nothing_typed(node: Node) -> None:
    """YAML reads `&x7Tq` as an anchor and `#fff` as a comment, which leaves the value empty."""
    source, start, end = node.start_mark.buffer, node.start_mark.pointer, node.end_mark.pointer
    assert source is not None
    assert end is not None
    if source.startswith("&", start, end):
        raise Mistake(node, "a value that begins with `&` needs quotes")
    if _HASH_WORD.match(source, end):
        raise Mistake(
            node, "a value that begins with `#` needs quotes; if it is a comment, add a space"
        )


def name(node: Node, *, may_be_empty: bool = False) -> str:
    """The text of a name or a prefix, in which a slip would address something else."""
    found = text(node, "a name; if it begins with a bracket or a brace, put it in quotes")
    if is_blank(node) or not (found or may_be_empty):
        raise Mistake(node, "a name is missing")
    if _is_plain(node) and (unseen := invisible_characters(found)):
        raise Mistake(node, f"{found!r} has the invisible {unseen}; if that is meant, add quotes")
    return found


def elements(node: Node, expected: str) -> list[Node]:
    _require(node, SequenceNode, expected)
    return list(node.value)


def entries(node: Node, expected: str) -> Iterator[tuple[Node, Node]]:
    """The keys of a mapping with their values."""
    _require(node, MappingNode, expected)
    has_braces = isinstance(node, MappingNode) and node.flow_style
    lines: dict[str, int] = {}
    for key, value in node.value:
        if key.tag == f"{TAG}merge":
            raise Mistake(key, "`<<` is not supported; write the entries out")
        word = name(key, may_be_empty=True)
        if word in lines:
            raise Mistake(key, f"{word!r} is a duplicate of the key in line {lines[word]}")
        if has_braces and is_blank(value):  # as in {hosts: a,b} or {port:5432}
            advice = (
                "put a space after a colon, and quotes around text that is empty or has a comma"
            )
            raise Mistake(key, f"an entry in braces has no value; {advice}")
        lines[word] = line_of(key)
        yield key, value


def fields(node: Node, known: Sequence[str]) -> dict[str, Node]:
    """The values of a mapping that may have only these keys."""
    found, choices = {}, ", ".join(f"`{one}`" for one in known)
    for key, value in entries(node, f"a mapping with some of {choices}"):
        if (word := text(key)) not in known:
            near = get_close_matches(word.lower()[:100], known, 1)
            advice = f"did you mean `{near[0]}`?" if near else f"expected one of {choices}"
            raise Mistake(key, f"{word!r} is unknown here; {advice}")
        found[word] = value
    return found


def deeper(node: Node, depth: int) -> int:
    """The depth of a node's parts."""
    if depth >= MAX_DEPTH:
        raise Mistake(node, f"this is nested more than {MAX_DEPTH} levels deep")
    return depth + 1


def as_json(node: Node, depth: int) -> str:
    """A value is a string, unless it has no quotes and is spelled as JSON would spell it."""
    if isinstance(node, ScalarNode):
        return _scalar_as_json(node)
    depth = deeper(node, depth)
    if isinstance(node, SequenceNode):
        return "[" + ", ".join([as_json(one, depth) for one in elements(node, "a list")]) + "]"
    members = [
        f"{_json_string(text(key))}: {as_json(value, depth)}"
        for key, value in entries(node, "a mapping")
    ]
    return "{" + ", ".join(members) + "}"


def _scalar_as_json(node: ScalarNode) -> str:
    typed = text(node)
    if _is_marked_as_text(node):
        return _json_string(typed)
    if node.tag == LITERAL or _JSON_LITERAL.fullmatch(typed):
        return typed
    if _LOOKALIKE.fullmatch(typed):
        what = f"`{shortened(typed.encode())}`" if typed else "an empty value"
        raise Mistake(
            node,
            f"in a list, {what} would be stored as text; if that is meant, put it in quotes, and "
            "otherwise write true, false, null, or a decimal number such as -10 or 0.001",
        )
    return _json_string(typed)


def _is_marked_as_text(node: ScalarNode) -> bool:
    """Whether it has quotes or `!!str`.  PyYAML gives that tag to some numbers too, such as 1e3."""
    if node.tag != f"{TAG}str":
        return False
    source, start, end = node.start_mark.buffer, node.start_mark.pointer, node.end_mark.pointer
    return not _is_plain(node) or "!" in (source or "")[start:end]


def _json_string(value: str) -> str:
    return json.dumps(value, ensure_ascii=False)
