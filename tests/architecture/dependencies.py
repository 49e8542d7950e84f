"""The package's dependencies, with their declared bounds and their locked versions."""

import re
import tomllib
from functools import cache

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests.architecture.source import ROOT

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
NEEDS = [need for need in PROJECT["dependencies"] if ";" not in need]


@cache
def locked_versions() -> dict[str, str]:
    lines = (ROOT / "scripts" / "requirements.txt").read_text().splitlines()
    locked = [Requirement(line) for line in lines if not line.startswith("#")]
    assert all(re.fullmatch(r"==[\w.]+", str(need.specifier)) for need in locked)
    return {canonicalize_name(need.name): str(need.specifier)[2:] for need in locked}


def locked_version(name: str) -> str:
    return locked_versions()[canonicalize_name(name)]
