"""A fresh world for each test."""

import pytest

from tests.actors.watch.world import World


@pytest.fixture
def world() -> World:
    return World()
