"""Only the wiring of a member sees all of its parts; everything else gets those that it uses."""

import ast
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.architecture.source import imported_files, nodes_of, sources

SERVER = Path("trioetcd/server")
COMPONENTS = SERVER / "node/components.py"
WIRING = {
    COMPONENTS: "builds the parts",
    SERVER / "node/services.py": "builds the services and duties",
    SERVER / "node/tree.py": "builds the supervision tree",
    SERVER / "node/metric_sources.py": "hands parts to the metrics",
    SERVER / "node/peer_port.py": "hands parts to the peer port",
    SERVER / "node/running_node.py": "owns the parts",
    SERVER / "node/embedded_node.py": "hands parts to the ports of an embedded member",
    SERVER / "startup/start.py": "assembles a member",
    SERVER / "startup/node_server.py": "hands parts to the ports of `serve`",
}
CLASSES_OF_THE_WIRING = {"RunningNode", "ServingNode", "Services"}
CLASSES_AND_FUNCTIONS = (ast.ClassDef, ast.FunctionDef, ast.AsyncFunctionDef)


def is_whole(node: ast.AST, name: str = "parts") -> bool:
    """The wiring calls a `Components` `parts`, as a variable and as an attribute of a node."""
    return getattr(node, "id", "") == name or getattr(node, "attr", "") == "parts"


def names_components(node: ast.AST) -> bool:
    return any(getattr(inner, "id", "") == "Components" for inner in ast.walk(node))


def receivers_of_the_whole(nodes: tuple[ast.AST, ...], name: str = "parts") -> Iterator[str]:
    """The functions and classes that are called with the whole, directly or through `partial`."""
    for call in (node for node in nodes if isinstance(node, ast.Call)):
        arguments = [*call.args, *(keyword.value for keyword in call.keywords)]
        if any(is_whole(argument, name) for argument in arguments):
            receiver = call.args[0] if ast.unparse(call.func) == "partial" else call.func
            yield ast.unparse(receiver).removeprefix("self.")


def test_only_the_wiring_imports_components_or_takes_them_from_a_node():
    def sees_the_whole(path: Path) -> bool:
        return COMPONENTS in imported_files(path, type_only=True) or any(
            isinstance(node, ast.Attribute) and is_whole(node) and "node" in ast.unparse(node.value)
            for node in nodes_of(path)
        )

    assert {COMPONENTS, *filter(sees_the_whole, sources(str(SERVER)))} == WIRING.keys()


def test_the_wiring_passes_the_whole_only_to_more_wiring():
    """A protocol with some of the attributes would hide from the test above that it gets all."""
    declared = [
        node
        for path in WIRING
        for node in nodes_of(path)
        if isinstance(node, CLASSES_AND_FUNCTIONS) and names_components(node)
    ]
    classes = {node.name for node in declared if isinstance(node, ast.ClassDef)}
    assert classes == CLASSES_OF_THE_WIRING
    receivers = {one for path in WIRING for one in receivers_of_the_whole(nodes_of(path))}
    assert "build_tree" in receivers
    assert receivers - {node.name for node in declared} == set()


def test_components_passes_itself_to_nothing():
    assert list(receivers_of_the_whole(nodes_of(COMPONENTS), "self")) == []


@pytest.mark.parametrize(
    "call", ["Duty(parts)", "Duty(log, parts=node.parts)", "partial(Duty, self.parts)"]
)
def test_every_way_to_pass_the_whole_is_found(call: str):
    nodes = tuple(ast.walk(ast.parse(f"{call}; Other(parts.store)")))
    assert list(receivers_of_the_whole(nodes)) == ["Duty"]
