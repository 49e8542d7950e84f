"""trioetcd and each release of Go's etcd under the same traffic: the short form.

The long form is scripts/differential.py, which also replays a seed that failed here.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.interop import h2_alone
from tests.interop.differential.run import OURS, REFERENCES, Differential, servers
from tests.interop.differential.scenes import SCENES

SEED = 20
CALLS = 3000  # some seconds of them


PAIRS = [*((reference, OURS) for reference in REFERENCES), (REFERENCES[-1], h2_alone.KIND)]


@pytest.fixture(scope="module", params=PAIRS, ids="-".join)
def differential(request, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Differential]:
    directory: Path = tmp_path_factory.mktemp("servers")
    reference, ours = request.param
    with servers(directory, reference, ours=ours) as addresses:
        run = Differential(addresses, SEED)
        yield run
        run.close()


@pytest.mark.core("-trioetcd")
def test_random_traffic_gets_etcds_responses(differential: Differential):
    report = differential.run(CALLS)
    assert not report.mismatches, report
    in_json = sum(count for name, count in report.by_method.items() if "JSON" in name)
    assert in_json > CALLS / 8, report


@pytest.mark.core("-trioetcd")
@pytest.mark.parametrize("scene", SCENES, ids=lambda scene: scene.__name__)
def test_each_scene_gets_etcds_responses(differential: Differential, scene):
    known = differential.report.mismatch_count
    scene(differential)
    assert differential.report.mismatch_count == known, differential.report
