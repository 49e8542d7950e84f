"""The manual builds into a searchable site, and a broken link fails the build."""

import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.architecture.source import ROOT
from tests.prerequisites import require_module

pytestmark = pytest.mark.slow


def build(repository: Path, site: Path) -> subprocess.CompletedProcess[str]:
    require_module("mkdocs")
    command = [sys.executable, "-m", "mkdocs", "build", "--strict", "--site-dir", str(site)]
    return subprocess.run(command, cwd=repository, capture_output=True, text=True)


def test_the_manual_builds_and_every_page_can_be_searched(tmp_path: Path):
    done = build(ROOT, tmp_path)
    assert done.returncode == 0, done.stderr

    index = json.loads((tmp_path / "search" / "search_index.json").read_text())
    indexed = {entry["location"] for entry in index["docs"]}
    for page in [*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md")]:
        name = "index.html" if page.name == "README.md" else f"{page.stem}.html"
        location = page.with_name(name).relative_to(ROOT).as_posix()
        assert location in indexed
        assert "```" not in (tmp_path / location).read_text(), f"a raw code block in {page}"

    front_page = (tmp_path / "index.html").read_text()
    assert '<span class="kn">import</span>' in front_page
    assert ".codehilite .kn" in (tmp_path / "highlighting.css").read_text()
    assert re.findall(r'<(?:script|link|img)\b[^>]*="(?:https?:)?//[^>]*', front_page) == []

    navigation = front_page.partition("<nav")[2].partition("</nav>")[0]
    listed = re.findall(r'href="(docs/[^"#]+)"', navigation)
    assert "docs/tutorial.html" in listed
    assert len(listed) == len(set(listed))
    assert [page for page in listed if "internals" in page] == []


def test_only_broken_links_fail_the_build(tmp_path: Path):
    broken = ["missing.md", "../examples/missing.py", "../missing/", "../README.md#missing"]
    working = ["../examples/a.py", "../examples/", "../README.md#a-member--its-log"]
    repository = tmp_path / "repository"
    for folder in ("docs", "examples", "scripts"):
        (repository / folder).mkdir(parents=True)
    for name in ("mkdocs.yml", "scripts/manual_site.py"):
        shutil.copy(ROOT / name, repository / name)
    (repository / "README.md").write_text("# A member & its log\n")
    (repository / "examples" / "a.py").write_text("")
    (repository / "docs" / "README.md").write_text(
        "\n\n".join(f"[link]({link})" for link in broken + working)
    )

    done = build(repository, tmp_path / "site")

    assert done.returncode == 1
    assert [link for link in broken + working if f"link '{link}'" in done.stderr] == broken
    assert done.stderr.count("WARNING") == len(broken)
    assert (tmp_path / "site" / "examples" / "a.py").exists()
