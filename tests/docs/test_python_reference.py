"""The reference of the Python interface is what its script writes, and has every public name."""

from importlib import import_module

import pytest

from scripts.generate import reference as genreference


@pytest.fixture(scope="module")
def pages():
    return genreference.pages()


def test_the_pages_are_what_the_script_writes(pages):
    written = {path: path.read_text() for path in genreference.TARGET.glob("*.md")}
    assert written == pages, "run `python scripts/generate/reference.py`"


def test_every_attribute_is_described(pages):
    rows = [row for page in pages.values() for row in page.splitlines()]
    assert [row for row in rows if row.startswith("| `") and row.endswith("|  |")] == []


@pytest.mark.parametrize("module", genreference.MODULES)
def test_every_public_name_is_there(module: str):
    page = (genreference.TARGET / f"{module}.md").read_text()
    missing = [
        name
        for name in genreference.public_names(import_module(module))
        if f"\n## {name}\n" not in page and f"`{name}`" not in page
    ]
    assert missing == []
