"""The page's files: they fit together, load nothing from elsewhere, and make no markup of text."""

import re
from posixpath import normpath

import pytest

from tests.architecture.source import ROOT
from trioetcd.cli.tools.ui.static_files import document_response

STATIC = ROOT / "trioetcd" / "cli" / "tools" / "ui" / "static"
FILES = {str(path.relative_to(STATIC)): path.read_text() for path in sorted(STATIC.rglob("*.*"))}
SCRIPTS = sorted(name for name in FILES if name.endswith(".js"))
MARKUP = ("innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "eval(", "DOMParser")
IMPORT = re.compile(r'import \{([^}]*)\} from "(\.[\w./]+)"')


def imports(name: str) -> list[tuple[str, str]]:
    """The imported names, and the file that they come from."""
    return [(words, normpath(f"{name}/../{path}")) for words, path in IMPORT.findall(FILES[name])]


@pytest.mark.parametrize("name", SCRIPTS)
def test_what_is_imported_is_there_and_used(name: str):
    text = FILES[name]
    for words, source in imports(name):
        for word in filter(None, (one.strip() for one in words.split(","))):
            theirs, _, ours = word.partition(" as ")
            found = rf"export (async )?(function\*?|const|class) {theirs}\b"
            assert re.search(found, FILES[source]), f"{source} has no {theirs}"
            assert len(re.findall(rf"\b{ours or theirs}\b", text)) > 1, f"{word} is not used"


@pytest.mark.parametrize("name", sorted(FILES))
def test_nothing_comes_from_elsewhere(name: str):
    text = FILES[name].replace("http://www.w3.org/2000/svg", "")
    assert not re.search(r"https?://", text)
    assert not any(word in text for word in MARKUP)


def needed(*scripts: str) -> set[str]:
    """These, and all that they import."""
    more = {source for name in scripts for _, source in imports(name)}
    return set(scripts) if more <= {*scripts} else needed(*{*scripts, *more})


@pytest.mark.parametrize(
    "view",
    ["overview", "keys", "space", "watch", "leases", "queues", "schedules", "actors", "access", ""],
)
def test_the_scripts_of_a_view_are_asked_for_at_once(view: str):
    """Each would else be found only when the one before has come, which takes long by a tunnel."""
    text = document_response(f"/c/here/{view}" if view else "/", "new").body.decode()
    asked = re.findall(r'"/static/new/([\w./]+\.js)"', text)
    assert len(asked) == len(set(asked))
    assert set(asked) == needed("app.js", f"views/{view or 'overview'}.js")


def test_a_view_that_is_not_open_is_loaded_later():
    assert len(needed("app.js")) <= 8
