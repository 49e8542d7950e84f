"""trioetcd and Go's etcd agree on who may what, and say it in the same words and pages."""

from pathlib import Path

import pytest

from tests.interop.differential.people import People
from tests.interop.differential.rules import BACKPORTED, OVERLOOKED
from tests.interop.differential.run import REFERENCES, servers

SEED = 4
CALLS = 1500  # a second of a core for a hundred of them


@pytest.mark.core
@pytest.mark.parametrize("kind", REFERENCES)
def test_random_users_get_etcds_responses(kind: str, tmp_path: Path):
    with servers(tmp_path, kind, ["--bcrypt-cost=4"]) as addresses:
        people = People(addresses, SEED)
        try:
            report = people.run(CALLS)
        finally:
            people.close()
    assert not report.mismatches, report
    assert BACKPORTED not in addresses or report.newer[OVERLOOKED] > CALLS / 20, report
    in_json = sum(count for name, count in report.by_method.items() if name.endswith("in JSON"))
    assert in_json > CALLS / 5, report
    for words in (
        *("OK ", "PERMISSION_DENIED etcdserver: permission denied"),
        *("INVALID_ARGUMENT etcdserver: user name is empty",),
        *("UNAUTHENTICATED etcdserver: invalid auth token",),
    ):
        assert people.refusals[words] > CALLS / 100, people.refusals
