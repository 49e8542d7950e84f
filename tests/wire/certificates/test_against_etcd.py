"""Real members, etcd's and ours, accept the same certificates on both ports and when they dial.

`scripts/soak/certificates.py` compares many more generated chains.
"""

from pathlib import Path

import pytest

from tests.wire.certificates.cases import CASES
from tests.wire.certificates.generator import generate
from tests.wire.certificates.verdicts import ETCD_36, RELEASES, Verdict, verdicts_of

pytestmark = pytest.mark.realtime

SEEDS = range(100)


@pytest.mark.parametrize("kind", ["trioetcd", *RELEASES])
def test_the_certificate_table_holds(kind: str, tmp_path: Path):
    found = verdicts_of(kind, [case.make() for case in CASES], tmp_path)
    for case, verdict in zip(CASES, found, strict=True):
        as_client, as_server = case.verdicts(kind.partition("-")[2])
        assert verdict == (as_client, as_client, as_server), case.title


def test_generated_chains_get_the_verdict_of_an_etcd_release(tmp_path: Path):
    """What 3.6 accepts is accepted, and what both releases reject is rejected."""
    samples = [generate(seed) for seed in SEEDS]
    ours = verdicts_of("trioetcd", samples, tmp_path / "ours")
    etcd_35 = verdicts_of("etcd-3.5.1", samples, tmp_path / "etcd")
    for seed, *verdicts in zip(SEEDS, ours, etcd_35, ETCD_36, strict=True):
        for where, mine, old, new in zip(Verdict._fields, *verdicts, strict=True):
            assert new <= mine <= (old or new), f"seed {seed}, {where}"
    assert len(SEEDS) / 4 < sum(map(all, ours)) < len(SEEDS) * 3 / 4
