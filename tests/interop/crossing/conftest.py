"""The two releases that are compared."""

import os
from pathlib import Path

import pytest

from tests.architecture.source import ROOT
from tests.promises.conftest import Sources
from tests.promises.conftest import sources as sources
from tests.promises.history import RELEASES


@pytest.fixture
def releases(sources: Sources) -> dict[str, Path]:
    """Their sources.  TRIOETCD_CROSSING=COMMIT,CONTROL compares two commits instead."""
    if commits := os.environ.get("TRIOETCD_CROSSING"):
        current, control = commits.split(",")
        return {"current": sources[current], "control": sources[control]}
    return {"current": ROOT, "control": sources[RELEASES[-1]]}
