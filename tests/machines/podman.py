"""Sets Podman up on a machine, and builds the project's image without a registry."""

import hashlib
import resource
from pathlib import Path

from tests.machines import manual
from tests.machines.cache import base_python
from tests.machines.lab import Lab
from tests.machines.machine import Machine
from tests.machines.processes import report

REPOSITORY = "localhost/trioetcd"
INPUTS = (
    *("pyproject.toml", "trioetcd", "actors", "wire", "docs"),
    *("deploy/Containerfile", "deploy/*.py"),
)
STORAGE = """
[storage]
driver = "overlay"
runroot = "/run/containers/storage"
graphroot = "/var/lib/containers/storage"
"""


def configure(machine: Machine) -> None:
    # Podman's default limits may exceed the hard limits, which only CAP_SYS_RESOURCE can raise.
    kinds = {"nofile": resource.RLIMIT_NOFILE, "nproc": resource.RLIMIT_NPROC}
    hard = {name: resource.getrlimit(kind)[1] for name, kind in kinds.items()}
    settings = f"""
        containers.default_ulimits = {[f"{name}={limit}:{limit}" for name, limit in hard.items()]}
        network.network_backend = "netavark"
        engine.runtime = "runc"
        engine.cgroup_manager = "cgroupfs"
    """
    machine.write("/etc/containers/containers.conf", settings)
    machine.write("/etc/containers/storage.conf", STORAGE)


def set_up(lab: Lab, machine: Machine, tree: str) -> None:
    """Configure Podman, and import the stand-in for the base image of /share/TREE."""
    python = _python_of(lab, tree)
    configure(machine)
    machine.write("/etc/containers/mounts.conf", "/share/wheels:/wheels\n")  # in place of PyPI
    lab.add(f"python-{python}", lab.cache.base_image(python))
    machine.shell(f"""
        rm -f /etc/containers/registries.conf.d/*  # so that no short name leads to a registry
        podman import --change 'ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin' \
            /share/python-{python}/root.tar localhost/python:{python}-slim
    """)


def build(machine: Machine, tree: str) -> None:
    """Build the image `trioetcd` from /share/TREE, with the manual's command."""
    command, *_ = manual.commands("install.md", "podman build")
    report(f"Building the image of /share/{tree}")
    machine.shell(f"cd /share/{tree}; {command}")


def archive(lab: Lab, machine: Machine, tree: str) -> str:
    """The path on the machine of an archive with the image of /share/TREE, whose tag is TREE."""
    python = _python_of(lab, tree)

    def save(to: Path) -> None:
        if machine.run(f"podman image exists python:{python}-slim")[0]:
            set_up(lab, machine, tree)
        build(machine, tree)
        machine.shell(f"""
            podman tag trioetcd {REPOSITORY}:{tree}
            mkdir /share/saved
            podman save --output /share/saved/image.tar {REPOSITORY}:{tree}
        """)
        (lab.share / "saved").rename(to)

    lab.add(f"{tree}-image", lab.cache.image(tree, _digest(lab.share / tree), python, save))
    return f"/share/{tree}-image/image.tar"


def _python_of(lab: Lab, tree: str) -> str:
    return base_python((lab.share / tree / "deploy/Containerfile").read_text())


def _digest(tree: Path) -> str:
    """A hash of the files from which the image is built."""
    digest = hashlib.sha256()
    for top in (path for pattern in INPUTS for path in sorted(tree.glob(pattern))):
        for path in [top, *sorted(top.rglob("*"))]:
            if path.is_file():
                digest.update(bytes(path.relative_to(tree)) + b"\0" + path.read_bytes())
    return digest.hexdigest()
