"""A short run of tests/interop/test_differential.py that needs only the etcd from PyPI."""

from contextlib import closing

import pytest

from tests.interop.differential.run import Differential, servers


@pytest.mark.quick(1)
@pytest.mark.parametrize("calls", [500, 1500])
def test_random_calls_and_watches_get_the_responses_of_etcd(calls, tmp_path):
    with (
        servers(tmp_path, "etcd-3.5.1", with_backported=False) as addresses,
        closing(Differential(addresses, seed=21)) as differential,
    ):
        report = differential.run(calls)
    assert report.calls >= calls
    assert not report.mismatches, report
