"""The pages of the installed manual, with their names and sections."""

import posixpath
import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

CONTENTS = "README.md"
_PACKAGE = Path(__file__).parents[2]
_HEADING = re.compile(r"(#+) +(.+)")
_FOR_TOOLS = re.compile(r'<!--.*?-->\n*|<a id="[^"]*"></a>')


class Section(NamedTuple):
    """A heading, and the lines from there to the next heading of any level."""

    level: int  # 1 for the page's title
    title: str
    lines: list[str]


class Page(NamedTuple):
    """A file of the manual."""

    name: str  # what the user types, such as "recovery"
    path: str  # within the manual, such as "operate/recovery.md"
    file: Path

    @property
    def is_markdown(self) -> bool:
        return self.path.endswith(".md")

    def text(self) -> str:
        return self.file.read_text(encoding="utf-8")

    def sections(self) -> list[Section]:
        """All sections in order.  The first one has the page's title."""
        if not self.is_markdown:
            return [Section(1, self.name, self.text().splitlines())]
        sections: list[Section] = []
        for line, is_code in marked_lines(_FOR_TOOLS.sub("", self.text())):
            if not is_code and (heading := _HEADING.fullmatch(line)):
                sections.append(Section(len(heading[1]), heading[2], []))
            if sections:
                sections[-1].lines.append(line)
        return sections

    def section(self, title: str) -> str | None:
        """The text of the section with this title or anchor, including its subsections."""
        sections, wanted = self.sections(), letters_of(title)
        for number, first in enumerate(sections, 1):
            if letters_of(first.title) == wanted:
                lines = list(first.lines)
                for later in sections[number:]:
                    if later.level <= first.level:
                        break
                    lines += later.lines
                return "\n".join(lines).rstrip() + "\n"
        return None

    def command(self, title: str = "") -> str:
        """The command that shows this page, or one of its sections."""
        # These characters would mean something to a shell, and `section` ignores them.
        title = re.sub(r'[`"$!%\\]', "", title)
        return f'trioetcd manual {self.name} "{title}"' if title else f"trioetcd manual {self.name}"


class Manual:
    """The users' pages in a folder, without those about the code."""

    def __init__(self, folder: Path) -> None:
        files = (file for kind in ("*.md", "*.yaml") for file in folder.rglob(kind))
        paths = sorted(file.relative_to(folder).as_posix() for file in files)
        self.by_path: dict[str, Page] = {}
        self.by_name: dict[str, Page] = {}
        # Where a guide and a page of the reference have the same file name, the guide keeps it.
        for path in sorted(paths, key=lambda path: path.startswith("reference/")):
            if not path.startswith("internals/"):
                long_name = path.removesuffix(".md").lower()
                name = posixpath.basename(long_name)
                page = Page(long_name if name in self.by_name else name, path, folder / path)
                self.by_path[path] = self.by_name[page.name] = page

    def find(self, word: str) -> Page | None:
        """The page with this name, or with this path, as links and earlier releases write it."""
        word = word.replace("\\", "/").lower().rstrip(",.")
        path = re.sub(r"^(\.*/)*(docs/)?", "", word).removesuffix(".md")
        by_path = self.by_path.get(f"{path}.md") or self.by_path.get(path)
        return self.by_name.get(path) or by_path

    def linked(self, page: Page, path: str) -> Page | None:
        """The page to which a relative link leads, unless the link leaves the manual."""
        target = posixpath.normpath(posixpath.join(posixpath.dirname(page.path), path))
        return self.by_path.get(target) if path else page


def installed() -> Manual | None:
    """The manual in the package, or else that of the checkout in which the package is."""
    for folder in (_PACKAGE / "docs", _PACKAGE.parent / "docs"):
        if (folder / CONTENTS).is_file():
            return Manual(folder)
    return None


def marked_lines(markdown: str) -> Iterator[tuple[str, bool]]:
    """Each line, and whether it belongs to a block of code, as the block's fences do."""
    is_code = False
    for line in markdown.splitlines():
        is_fence = line.lstrip().startswith("```")
        yield line, is_code or is_fence
        is_code ^= is_fence


def letters_of(title: str) -> str:
    """What a title has in common with its anchor, and with the title after any shell's quoting."""
    return re.sub(r"[\W_]", "", title.lower())
