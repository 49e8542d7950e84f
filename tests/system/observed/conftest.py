"""The fixture `kind`, which also unpacks an earlier release."""

import pytest

from tests.promises.history import unpack

WITHOUT_DISK_PROBE = "0ae74e2e"  # release 0.9.0


@pytest.fixture
def kind(request, tmp_path) -> str:
    if request.param != "0.9.0":
        return request.param
    unpack(WITHOUT_DISK_PROBE, tmp_path / "source", "trioetcd", "actors", "wire")
    return f"trioetcd:{tmp_path / 'source'}"
