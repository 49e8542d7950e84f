"""A search for the name of a child in the supervision tree finds the child's class."""

import re
from functools import cache
from pathlib import Path

import pytest

from tests.architecture.source import ROOT, module_name, sources
from tests.seams import open_node
from trioetcd.server.node import tree

# The class of each child, according to the picture in the module's docstring.
CLASSES = dict(
    re.findall(r"^    [│ ]  [├└]─ (\S+) +(\w+)", Path(tree.__file__).read_text("utf-8"), re.M)
)
CHILD_NAME = re.compile(r'(?:\bChild|\btransport\.(?:start|serving|adopt))\(\s*f?"([^"]+)"')


@cache
def server_sources() -> dict[Path, str]:
    paths = sources("actors", "trioetcd/server")
    return {path: (ROOT / path).read_text(encoding="utf-8") for path in paths}


def modules_that_define(name: str) -> list[str]:
    definition = re.compile(rf"\nclass {name}\b")
    return [module_name(path) for path, text in server_sources().items() if definition.search(text)]


def test_the_picture_shows_every_child():
    started = {name for text in server_sources().values() for name in CHILD_NAME.findall(text)}
    assert {re.sub(r"\{\w+\}", "ID", name) for name in started} == set(CLASSES)


@pytest.mark.parametrize(("child", "class_name"), CLASSES.items())
def test_the_class_of_a_child_is_unique_and_contains_its_name(child: str, class_name: str):
    """All ports share one class, and so do all links."""
    kind = "port" if child.endswith("-port") else child.removesuffix("-ID")
    assert kind.title().replace("-", "") in class_name
    assert len(modules_that_define(class_name)) == 1


async def test_the_children_of_a_member_run_the_classes_in_the_picture():
    async with open_node() as node:
        parts, services = node.parts, node.services
        children = [
            *tree.durable(parts, services),
            *tree.derived(parts),
            *tree.peers(parts, lambda _: None),
            *tree.edge(parts, services),
        ]
    assert children
    for child in children:
        run, class_name = getattr(child.run, "func", child.run), CLASSES[child.name]
        if hasattr(run, "__self__"):
            assert type(run.__self__).__name__ == class_name
        else:  # an actor's main function, which stands next to the actor's class
            main = getattr(tree, "run_" + child.name.replace("-", "_"))
            assert [main.__module__] == modules_that_define(class_name)
            assert run is main or main.__name__ in run.__code__.co_names
