#!/usr/bin/env python3
"""Build the wheel and the source distribution of the last commit, and check both.

    python3 scripts/release.py
    python3 scripts/release.py --repository URL --tag v1.2.3

It checks their metadata and the README as a package index would show it, installs each outside the
checkout, and runs a cluster from it.  Only then does it copy them to dist/.  It publishes nothing.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
import tomllib
import urllib.request
import venv
import zipfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from email import message_from_string
from http.cookiejar import CookieJar
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT))

from tests.free_port import free_port  # noqa: E402

TOOLS = ("twine>=6.1,<8", "readme_renderer[md]>=44,<50")
SECONDS = 600.0  # for one command
NEEDED = ("trioetcd/py.typed", "trioetcd/cli/tools/ui/static/index.html")
_NOT_FOR_USERS = re.compile(r"(tests|scripts|examples|(trioetcd/)?docs/internals)/")
PROGRAM = """
import sys, trioetcd
with trioetcd.blocking.open_client(*sys.argv[1:]) as client, client.lock("release"):
    print(client.text("greeting"), trioetcd.__file__.startswith(sys.prefix))
"""

_RELATIVE_LINK = re.compile(r"(!?)\[([^]]*)\]\((?![a-z]+:)([^()\s#]+)([^()\s]*)\)")
_TARGET = re.compile(r'(?:href|src)="([^"]*)"')


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument(
        "--repository",
        default="",
        metavar="URL",
        help="its address on GitHub, for the README's links (default: they become plain text)",
    )
    parser.add_argument("--tag", help="fail unless this is the tag of the version")
    parser.add_argument("--output", type=Path, default=ROOT / "dist", help="default: dist")
    return parser.parse_args()


def main() -> None:
    options = arguments()
    with tempfile.TemporaryDirectory(prefix="trioetcd-release-") as directory:
        home = Path(directory)
        source = export(home)
        version = check_version(source, options.tag)
        readme = for_index(source, options.repository.rstrip("/"), f"v{version}")
        (source / "README.md").write_text(readme, "utf-8")
        tools = install_tools(home)
        run(home, tools / "uv", "build", "-q", "-p", sys.executable, "-o", home / "dist", source)
        packages = sorted(home.glob("dist/trioetcd-*"))
        require(len(packages) == 2, f"expected a wheel and a source distribution: {packages}")
        run(home, tools / "twine", "check", "--strict", *packages)
        for package in packages:
            check_contents(package, version, tools)
            check_installation(package, version, tools)
            print(f"{package.name}: its metadata and links are valid, and a cluster runs from it")
        options.output.mkdir(parents=True, exist_ok=True)
        for package in packages:
            print(shutil.copy(package, options.output))


def require(condition: object, problem: str) -> None:
    if not condition:
        sys.exit(f"not ready for a release: {problem}")


def run(directory: Path, *command: object, stdin: str = "") -> str:
    """Return a command's output, and exit if it fails."""
    words = list(map(str, command))
    done = subprocess.run(
        words,
        cwd=directory,
        env=environment(),
        input=stdin,
        stdout=subprocess.PIPE,
        encoding="utf-8",
        timeout=SECONDS,
    )
    require(done.returncode == 0, f"`{' '.join(words)}` has failed\n{done.stdout}")
    return done.stdout


def environment() -> dict[str, str]:
    """The variables without those that lead to the checkout, or to another cluster."""
    return {k: v for k, v in os.environ.items() if not k.startswith(("PYTHON", "ETCD"))}


# -- Building


def export(home: Path) -> Path:
    """Unpack the last commit, so that no other file can get into a package."""
    if run(ROOT, "git", "status", "--porcelain"):
        print("The packages leave out your uncommitted changes.", file=sys.stderr)
    run(ROOT, "git", "archive", "--prefix=source/", "-o", home / "source.tar", "HEAD")
    run(home, "tar", "-xf", "source.tar")
    return home / "source"


def check_version(source: Path, tag: str | None) -> str:
    project = tomllib.loads((source / "pyproject.toml").read_text("utf-8"))["project"]
    version = str(project["version"])
    if tag is not None:
        require(tag == f"v{version}", f"the tag is {tag}, but the version is {version}")
        latest = re.split(r"(?m)^## ", (source / "CHANGELOG.md").read_text("utf-8"))[1]
        heading, _, notes = latest.partition("\n")
        require(heading == version, f"CHANGELOG.md begins with {heading}, not {version}")
        require(
            re.match(r"\s*Released on \d{4}-\d\d-\d\d", notes),
            f"the notes of {version} in CHANGELOG.md do not begin with `Released on YYYY-MM-DD`",
        )
    return version


def for_index(source: Path, repository: str, tag: str) -> str:
    """Return the README without relative links, which lead nowhere on a package index."""

    def replaced(link: re.Match[str]) -> str:
        image, text, path, anchor = link.groups()
        require((source / path).exists(), f"README.md links to {path}, which does not exist")
        if not repository:
            return "" if image else text
        return f"{image}[{text}]({repository}/{'raw' if image else 'blob'}/{tag}/{path}{anchor})"

    return _RELATIVE_LINK.sub(replaced, (source / "README.md").read_text("utf-8"))


def install_tools(home: Path) -> Path:
    """Return the folder with their programs."""
    venv.create(home / "tools", with_pip=True)
    tools = home / "tools" / "bin"
    run(home, tools / "pip", "install", "-q", "--disable-pip-version-check", "uv>=0.9,<1")
    run(home, tools / "uv", "pip", "install", "-q", "-p", tools / "python", *TOOLS)
    return tools


# -- The files


def check_contents(package: Path, version: str, tools: Path) -> None:
    names, metadata = read_package(package)
    for name in NEEDED:
        require(name in names, f"{package.name} lacks {name}")
    require(any(name.endswith("LICENSE") for name in names), f"{package.name} lacks the licence")
    extra = list(filter(_NOT_FOR_USERS.match, names))
    require(not extra, f"{package.name} has files that are not for users: {extra}")
    fields = message_from_string(metadata)
    require(fields["Version"] == version, f"{package.name} has the version {fields['Version']}")
    render = (tools / "python", "-X", "utf8", "-m", "readme_renderer", "--format=md", "/dev/stdin")
    page = run(tools, *render, stdin=str(fields.get_payload()))
    require("<h1" in page, f"{package.name} has no description")
    broken = [url for url in _TARGET.findall(page) if not url.startswith(("https://", "#"))]
    require(not broken, f"these links of the README would not work on an index: {broken}")


def read_package(package: Path) -> tuple[list[str], str]:
    """Return the paths in a wheel or a source distribution, and its metadata."""
    if package.suffix == ".whl":
        with zipfile.ZipFile(package) as wheel:
            [metadata] = [name for name in wheel.namelist() if name.endswith("-info/METADATA")]
            return wheel.namelist(), wheel.read(metadata).decode()
    with tarfile.open(package) as archive:
        members = {member.name.partition("/")[2]: member for member in archive}
        file = archive.extractfile(members["PKG-INFO"])
        assert file is not None
        return list(members), file.read().decode()


# -- The installed programs


def check_installation(package: Path, version: str, tools: Path) -> None:
    with tempfile.TemporaryDirectory(prefix="trioetcd-installed-") as directory:
        home = Path(directory)
        venv.create(home / "venv")
        python, trioetcd = home / "venv/bin/python", home / "venv/bin/trioetcd"
        run(home, tools / "uv", "pip", "install", "-q", "-p", python, package)
        require(version in run(home, trioetcd, "util", "version"), "wire/version.py is outdated")
        require(run(home, trioetcd, "manual", "recovery").startswith("# "), "the manual is missing")
        with cluster(home, trioetcd) as urls:
            ctl = (trioetcd, "ctl", "--endpoints", urls[0], "--dial-timeout=60s")
            run(home, *ctl, "--command-timeout=60s", "put", "greeting", "hello")
            read = run(home, python, "-c", PROGRAM, *urls[1:])
            require(read == "hello True\n", f"the client prints {read!r}")
            check_page(home, ctl)


@contextmanager
def cluster(home: Path, trioetcd: Path) -> Iterator[list[str]]:
    """Run three members, and yield their client URLs."""
    clients, peers = ([f"http://127.0.0.1:{free_port()}" for _ in range(3)] for _ in range(2))
    members = ",".join(f"m{number}={peer}" for number, peer in enumerate(peers))
    with ExitStack() as stack:
        for number, (client, peer) in enumerate(zip(clients, peers, strict=True)):
            flags = (
                *(f"--name=m{number}", f"--initial-cluster={members}", "--log-level=error"),
                *(f"--listen-client-urls={client}", f"--advertise-client-urls={client}"),
                *(f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"),
            )
            stack.enter_context(running(home, trioetcd, "serve", *flags))
        yield clients


def check_page(home: Path, ctl: tuple[object, ...]) -> None:
    browser = urllib.request.build_opener(urllib.request.HTTPCookieProcessor(CookieJar()))
    with running(home, *ctl, "ui", "--port=0", "--browser=false") as server:
        assert server.stdout is not None
        with browser.open(server.stdout.readline().strip(), timeout=SECONDS) as page:
            require(b"<title>trioetcd</title>" in page.read(), "the web page does not load")


@contextmanager
def running(home: Path, *command: object) -> Iterator[subprocess.Popen[str]]:
    with subprocess.Popen(
        list(map(str, command)), cwd=home, env=environment(), stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            yield process
        finally:
            process.terminate()


if __name__ == "__main__":
    main()
