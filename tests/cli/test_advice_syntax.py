"""Messages that can reach a command line give no advice in Python's syntax."""

import ast
import re
from dataclasses import fields

import pytest

from tests.architecture.source import ROOT, sources
from tests.cli.ctl.terminal import Terminal
from trioetcd import NodeSettings
from trioetcd.wire.net.memory_network import MemoryNetwork

SETTINGS = "|".join(one.name for one in fields(NodeSettings))
COMPOUND = "|".join(one.name for one in fields(NodeSettings) if "_" in one.name)
PYTHON = re.compile(
    rf"`({SETTINGS})`|\b({COMPOUND})\b|\w=(True|False|None)|open_(client|node)|Settings\(|"
    r"trioetcd\.(?!service\.)[a-z]+\.\w|client\.[a-z]+\."
)
# Checks of the arguments of Python's functions; flags are checked before they get there.
FOR_PROGRAMS = ("embedded_checks.py", "embedded_node.py", "node_settings.py")
EXCEPTIONS = (
    "a node runs in Trio",
    "backup_retention must be a number of seconds",
    "=true, or with `private_peer_network=True` if they are embedded",  # about the other members
)


@pytest.mark.slow
def test_no_message_of_the_server_or_a_command_names_an_argument_of_python():
    found = []
    for path in sources("trioetcd/server", "trioetcd/cli"):
        if path.name in FOR_PROGRAMS:
            continue
        nodes = list(ast.walk(ast.parse((ROOT / path).read_text(encoding="utf-8"))))
        docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
        texts = [n.value for n in nodes if isinstance(n, ast.Constant) and n not in docstrings]
        sentences = [text for text in texts if isinstance(text, str) and " " in text.strip()]
        found += [one for one in sentences if PYTHON.search(one) and not one.startswith(EXCEPTIONS)]
    assert found == []


async def test_what_the_client_refuses_is_said_without_python(autojump_clock):
    for words in (
        ("--endpoints", "http://:secret@a:1", "get", "a"),
        ("make-mirror", "http://a:1,http://b:1"),
    ):
        done = await Terminal(MemoryNetwork()).run(*words)
        assert done.status != 0
        assert done.err.startswith("Error: ")
        assert not re.search(r"open_client|`|secret", done.err), done.err
