"""The fixture `kind`, which also unpacks an earlier release."""

import pytest

from tests.promises.history import unpack

# 0.9.0 lacks the probe of disks, and both lack the probe of voters.
RELEASES = {"0.9.0": "0ae74e2e", "0.10.0": "d318782b"}


@pytest.fixture
def kind(request, tmp_path) -> str:
    if request.param not in RELEASES:
        return request.param
    unpack(RELEASES[request.param], tmp_path / "source", "trioetcd", "actors", "wire")
    return f"trioetcd:{tmp_path / 'source'}"
