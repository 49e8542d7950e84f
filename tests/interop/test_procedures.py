"""The scenarios of `tests/managers` end equally well on real processes of trioetcd and of etcd."""

from pathlib import Path

import pytest
import trio

from tests.interop.etcd_programs import EXTRA
from tests.managers.processes import create_certs, replay
from tests.managers.scenarios import SCENARIOS, schemes_of


def servers_for(name: str) -> list[str]:
    """The managers use flags and rely on fixes that etcd 3.5.1 lacks."""
    older = ["etcd-3.5.1"] if name.startswith("etcd_guide.") else []
    return ["trioetcd", *older, *(f"etcd-{release}" for release in EXTRA)]


@pytest.fixture(scope="module")
def certs(tmp_path_factory) -> Path:
    return create_certs(tmp_path_factory.mktemp("procedures") / "certs")


@pytest.mark.parametrize(
    ("kind", "name", "scheme"),
    [
        (kind, name, scheme)
        for name in SCENARIOS
        for scheme in schemes_of(name)
        for kind in servers_for(name)
    ],
)
def test_the_cluster_serves_its_keys_afterwards(kind, name, scheme, certs, tmp_path):
    trio.run(replay, SCENARIOS[name], kind, scheme, tmp_path, certs)
