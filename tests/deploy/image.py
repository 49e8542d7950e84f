"""Builds the Containerfile with buildah, on a stand-in for its base image.

The tests reach no registry.  The stand-in has the base image's release of Python, which
scripts/cpython.sh provides, the few programs that the Containerfile calls, and wheels in place of
PyPI.
"""

import json
import re
import shutil
import subprocess
import sys
import tomllib
from dataclasses import dataclass
from pathlib import Path

from tests.architecture.source import ROOT
from tests.deploy.commands import namespaces, run
from tests.machines.cache import base_python
from tests.prerequisites import missing, require_program

DEBIAN_WHEELS = Path("/usr/share/python-wheels")  # where the ensurepip of Debian has pip
PROGRAMS = ["/bin/sh", "/usr/bin/install", "/usr/sbin/groupadd", "/usr/sbin/useradd"]
CONTAINERFILE = ROOT / "deploy" / "Containerfile"
# buildah's storage, caches and locks are in memory, and disappear with its mount namespace.
PRIVATE = "for path in /run /var/lib /var/cache; do mount -t tmpfs none $path; done"


@dataclass(frozen=True)
class Image:
    files: Path
    config: dict  # as in the OCI image specification


def build_image(home: Path) -> Image:
    program = require_program("buildah")
    release = base_python(CONTAINERFILE.read_text())
    python = _require_python(release)
    _copy_python(python, home / "base")
    _download_wheels(python, home / "base/wheels")
    with namespaces("--mount", "--net", setup=PRIVATE) as holder:
        enter = ("nsenter", f"--target={holder}", "--mount", "--net")
        variables = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/run", "TMPDIR": "/run"}

        def buildah(*words: object) -> str:
            return run(*enter, program, "--storage-driver=vfs", *words, env=variables).strip()

        base = buildah("from", "scratch")
        buildah("copy", base, home / "base", "/")
        buildah("config", "--env=PIP_NO_INDEX=1", "--env=PIP_FIND_LINKS=/wheels", base)
        buildah("commit", "--rm", base, f"python:{release}-slim")
        buildah("build", "--isolation=chroot", "--pull-never", "-t=new", "-f", CONTAINERFILE, ROOT)
        files = buildah("mount", buildah("from", "--pull-never", "new"))
        run(*enter, "cp", "--archive", files, home / "files")
        inspected = json.loads(buildah("inspect", "--type=image", "new"))
    return Image(home / "files", inspected["OCIv1"]["config"])


def _require_python(release: str) -> Path:
    found = subprocess.run(
        [ROOT / "scripts/cpython.sh", release], stdout=subprocess.PIPE, text=True
    )
    if found.returncode:
        missing(f"Python {release}")
    return Path(found.stdout.strip()).resolve()


def _copy_python(python: Path, files: Path) -> None:
    """Every file keeps its path, because Python finds its libraries relative to its program."""
    library = Path(run(python, "-c", "import os; print(os.path.dirname(os.__file__))").strip())
    unused = shutil.ignore_patterns(
        "__pycache__", "test", "config-*", "site-packages", "sitecustomize*"
    )
    for folder in filter(Path.exists, (library, DEBIAN_WHEELS)):
        shutil.copytree(folder, files / folder.relative_to("/"), ignore=unused)
    # Wheels may link to these libraries; see PEP 599.
    usual = r"=> (\S+/lib(?:gcc_s|stdc\+\+|pthread|dl|rt)\.so\.\d+)"
    programs = [str(python), *PROGRAMS, *re.findall(usual, run("/sbin/ldconfig", "-p"))]
    linked = run("ldd", *programs, *library.glob("lib-dynload/*.so"))
    for path in {*programs, *re.findall(r"(/.+) \(0x", linked)}:
        (files / path[1:]).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(path, files / path[1:])
    for folder in ("etc", "tmp", "usr/local/bin"):
        (files / folder).mkdir(parents=True, exist_ok=True)
    (files / "usr/local/bin/python").symlink_to(python)
    (files / "etc/passwd").write_text("root:x:0:0::/root:/bin/sh\n")
    (files / "etc/group").write_text("root:x:0:\n")


def _download_wheels(python: Path, folder: Path) -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    run(
        *(sys.executable, "-m", "pip", "--python", python, "download", "--dest", folder),
        *("--constraint", ROOT / "scripts/requirements.txt"),
        *project["project"]["dependencies"],
        *project["build-system"]["requires"],
    )
