"""Every link of the manual leads somewhere."""

import re
from functools import cache
from pathlib import Path

import pytest

from tests.architecture.source import PACKAGES, ROOT, sources

PAGES = sorted(
    [
        *ROOT.glob("*.md"),
        *ROOT.glob("docs/**/*.md"),
        *ROOT.glob("deploy/*.md"),
        *ROOT.glob("examples/**/[!.]*/*.md"),
        *ROOT.glob("examples/*.md"),
    ]
)
_CODE = re.compile(r"^```.*?^```$|`[^`\n]+`", re.MULTILINE | re.DOTALL)
_LINK = re.compile(r"\]\(([^()\s]+(?:\([^()]*\))?)\)")
_HEADING = re.compile(r"^#+ +(.+)$", re.MULTILINE)


@cache
def anchors(page: Path) -> set[str]:
    """What GitHub calls the page's headings, and the anchors that are kept for older links."""
    text = re.sub(r"^```.*?^```$", "", page.read_text(), flags=re.MULTILINE | re.DOTALL)
    found: set[str] = set()
    for heading in _HEADING.findall(text):
        shown = re.sub(r"\[([^]]*)\]\([^)]*\)", r"\1", heading)
        name = re.sub(r"[^\w\- ]", "", shown.lower()).strip().replace(" ", "-")
        copies = (f"{name}-{number}" for number in range(1, len(found) + 1))
        found.add(name if name not in found else next(one for one in copies if one not in found))
    return found | set(re.findall(r'<a id="([^"]+)">', text))


def links(page: Path) -> list[str]:
    text = _CODE.sub("`", page.read_text())
    return [link for link in _LINK.findall(text) if not re.match(r"[a-z]+:", link)]


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_links_lead_somewhere(page: Path):
    for link in links(page):
        name, _, anchor = link.partition("#")
        target = (page.parent / name).resolve() if name else page
        assert target.exists(), link
        assert not anchor or anchor in anchors(target), link


def test_pages_that_the_source_and_the_deployment_files_name_exist():
    files = [ROOT / path for path in sources(*PACKAGES)]
    files += [path for path in ROOT.glob("deploy/**/*") if path.is_file() and path.suffix != ".pyc"]
    for file in files:
        for name in re.findall(r"(?<![\w/])docs/[\w/-]+\.md", file.read_text(encoding="utf-8")):
            assert (ROOT / name).exists(), file


def test_pages_for_users_do_not_link_to_the_internals():
    internals = ROOT / "docs" / "internals"
    for_developers = {ROOT / "ARCHITECTURE.md", ROOT / "CONTRIBUTING.md", *internals.iterdir()}
    found = [
        f"{page.relative_to(ROOT)}: {link}"
        for page in PAGES
        if page not in for_developers
        for link in links(page)
        if (page.parent / link).resolve().is_relative_to(internals)
    ]
    assert found == []


def test_every_page_is_reached_from_the_readme():
    reached, waiting = set(), [ROOT / "README.md"]
    while waiting:
        page = waiting.pop()
        if page in reached or page.suffix != ".md":
            continue
        reached.add(page)
        waiting += [(page.parent / link.partition("#")[0]).resolve() for link in links(page)]
    assert set(PAGES) <= reached
