"""Reads JSON into the nodes of PyYAML, which keep each number's text and each value's line.  Pure.

JSON is no subset of the YAML that PyYAML reads, in which `1e-05` is text and U+0085 ends a line.
Python's `json` reports no lines, so it only validates the text and decodes the strings.
Source: RFC 8259.
"""

import json
import re
from typing import NoReturn

from yaml import MappingNode, Mark, Node, ScalarNode, SequenceNode

TAG = "tag:yaml.org,2002:"
LITERAL = "trioetcd:json-literal"  # the tag of a number, `true`, `false` or `null`
# In valid JSON, the order of the values makes commas and colons redundant.
_TOKEN = re.compile(r'"(?:[^"\\]++|\\.)*+"|[\[\]{}]|[^\s\[\]{},:]+|\r?\n|\r')
_BEGINNING = re.compile(r'\s*(//|/\*|\{\s*["/])')  # also with JavaScript's comments


def compose_json(source: str) -> Node | None:
    """None if the text is not valid JSON.  Duplicate keys are kept."""
    try:
        json.loads(source, parse_int=str, parse_constant=_reject)
    except ValueError, RecursionError:
        return None
    top: list[Node] = []
    unfinished, line = [top], 0  # the parts of each list and mapping that is still open
    for found in _TOKEN.finditer(source):
        token, mark = found[0], Mark("", found.start(), line, 0, None, 0)
        if token.isspace():
            line += 1
        elif token in ("[", "{"):
            kind, tag = (SequenceNode, "seq") if token == "[" else (MappingNode, "map")
            unfinished[-1].append(node := kind(TAG + tag, [], mark, mark))
            unfinished.append(node.value)
        elif token == "]":
            unfinished.pop()
        elif token == "}":
            parts = unfinished.pop()
            unfinished[-1][-1].value = list(zip(parts[::2], parts[1::2], strict=True))
        elif token.startswith('"'):
            unfinished[-1].append(ScalarNode(f"{TAG}str", json.loads(token), mark, mark, '"'))
        else:
            unfinished[-1].append(ScalarNode(LITERAL, token, mark, mark))
    return top[0]


def json_mistake(source: str) -> str:
    """Why a text that begins like JSON is not valid JSON; empty for any other text."""
    try:
        if _BEGINNING.match(source):
            json.loads(source, parse_int=str, parse_constant=_reject)
    except (ValueError, RecursionError) as error:
        return str(error)
    return ""


def _reject(constant: str) -> NoReturn:
    raise ValueError(f"{constant} is not JSON")
