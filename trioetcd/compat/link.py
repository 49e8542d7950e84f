"""The file `etcd3.py` of `trioetcd util link-etcd3`, which provides python-etcd3's name."""

import sys
from importlib.machinery import ModuleSpec
from importlib.util import module_from_spec
from pathlib import Path

NAME = "etcd3"
FILE = f"{NAME}.py"
# Files with this text outlive upgrades, so neither it nor `load` may change.
SOURCE = b"""\
# Written by `trioetcd util link-etcd3`, whose --remove deletes it.
from trioetcd.compat.link import load

load()
"""


def is_link(path: Path) -> bool:
    try:
        return path.read_bytes() == SOURCE
    except OSError:
        return False


def find_real(*directories: Path) -> ModuleSpec | None:
    """Find the `etcd3` that Python would import without any link, also in these directories."""
    entries = [*map(str, directories), *sys.path]
    for finder in sys.meta_path:
        for entry in entries:
            spec = finder.find_spec(NAME, [entry])
            # A folder that only has this name, without a package in it, has no origin.
            if spec is not None and spec.origin and not is_link(Path(spec.origin)):
                return spec
    return None


def load() -> None:
    """Replace the link's module by python-etcd3 if that has been installed, or else by ours."""
    spec = find_real()
    del sys.modules[NAME]
    if spec is None or spec.loader is None:
        from trioetcd.compat.etcd3 import install

        install()
    else:
        module = sys.modules[NAME] = module_from_spec(spec)
        spec.loader.exec_module(module)
