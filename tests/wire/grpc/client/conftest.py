"""Every test of the client's transport runs with the fast path, and without."""

import pytest


@pytest.fixture(autouse=True)
def _both_paths(either_path: None) -> None:
    pass
