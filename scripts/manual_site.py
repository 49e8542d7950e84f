"""MkDocs hooks that turn the manual, which is plain Markdown for a repository viewer, into a site.

The site has the layout of the repository: README.md is its front page, and the manual is below
docs/. A relative link therefore means the same in both places. Files outside docs/ are added to
the site when a page links to them.
"""

import posixpath
import re
import textwrap
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page
from pygments.formatters import HtmlFormatter

FRONT_PAGE = "README.md"
CONTENTS = "docs/README.md"

_FENCE = re.compile(r"^( *)```(\w*).*\n((?:.*\n)*?)\1```$", re.MULTILINE)
_LINK = re.compile(r"(?<=\]\()(?![a-z]+:)[^()\s#]+")  # the path of a relative link
_ENTRY = re.compile(r"^- \[([^]]+)\]\(([^()\s#]+\.md)\):", re.MULTILINE)  # with its description


def on_config(config: MkDocsConfig) -> None:
    config.mdx_configs.setdefault("toc", {})["slugify"] = _anchor
    config.nav = _navigation((_root(config) / CONTENTS).read_text(encoding="utf-8"))


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Move the manual below docs/, and add the files that its pages link to."""
    root = _root(config)
    site = Files([file for file in files if file.src_dir != config.docs_dir])  # the theme's files
    colours = HtmlFormatter().get_style_defs(".codehilite")
    site.append(File.generated(config, "highlighting.css", content=colours))
    waiting = [f"docs/{file.src_uri}" for file in files if file.src_dir == config.docs_dir]
    waiting.append(FRONT_PAGE)
    while waiting:
        path = waiting.pop()
        if (root / path).is_dir():
            path = posixpath.join(path, "README.md")
        if path.startswith("..") or site.get_file_from_path(path) is not None:
            continue
        file = _file(path, config)
        if file is None:
            continue  # MkDocs reports the broken link
        site.append(file)
        if file.is_documentation_page():
            links = _LINK.findall(_FENCE.sub("", file.content_string))
            waiting += [_resolve(link, path) for link in links]
    return site


def on_page_markdown(markdown: str, page: Page, config: MkDocsConfig, files: Files) -> str:
    """Adapt code blocks and links to folders, which MkDocs reads differently from GitHub."""

    def plain_fence(block: re.Match[str]) -> str:
        # Python-Markdown allows neither indentation nor words after the language.
        return f"```{block[2]}\n{textwrap.dedent(block[3])}```"

    def page_of_folder(link: re.Match[str]) -> str:
        readme = posixpath.join(link[0], "README.md")
        is_folder = files.get_file_from_path(_resolve(readme, page.file.src_uri)) is not None
        return readme if is_folder else link[0]

    return _LINK.sub(page_of_folder, _FENCE.sub(plain_fence, markdown))


def _root(config: MkDocsConfig) -> Path:
    return Path(config.docs_dir).parent


def _resolve(link: str, page: str) -> str:
    """Return the path of a link's target, relative to the repository."""
    return posixpath.normpath(posixpath.join(posixpath.dirname(page), link))


def _file(path: str, config: MkDocsConfig) -> File | None:
    """Return a file of the repository. A folder that has no README.md gets a list of its files."""
    source = _root(config) / path
    if source.is_file():
        return File(path, str(_root(config)), config.site_dir, config.use_directory_urls)
    if source.name != "README.md" or not source.parent.is_dir():
        return None
    names = sorted(entry.name for entry in source.parent.iterdir() if entry.name[0] not in "._")
    lines = [f"# {posixpath.dirname(path)}", "", *(f"- [`{name}`]({name})" for name in names)]
    return File.generated(config, path, content="\n".join(lines))


def _anchor(heading: str, separator: str) -> str:
    """Return the anchor that GitHub gives to a heading."""
    return re.sub(r"[^\w\- ]", "", heading.lower()).strip().replace(" ", separator)


def _navigation(contents: str) -> list[object]:
    """Make a section of each heading in the table of contents, with the pages listed below it."""
    navigation: list[object] = [{"Overview": FRONT_PAGE}, {"Contents": CONTENTS}]
    for section in contents.split("\n## ")[1:]:
        title, _, text = section.partition("\n")
        pages = [{name: _resolve(link, CONTENTS)} for name, link in _ENTRY.findall(text)]
        if pages:
            navigation.append({title: pages})
    return navigation
