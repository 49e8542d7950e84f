"""A pytest plugin that makes tests under a mock clock take the same course in every run.

Without it, a race in such a test fails CI now and then, and cannot be reproduced. With it, the test
passes or fails for its seed, and `TRIOETCD_SCHEDULER_SEED` tries another one. The seed does not
control threads, sockets, the wall clock, or the order of sets.
"""

import os
import random
from contextlib import contextmanager
from unittest.mock import patch

import pytest
import trio

from trioetcd.process.trio_internals import repeatable

SEED = int(os.environ.get("TRIOETCD_SCHEDULER_SEED", "0"))
MOCK_CLOCKS = {"autojump_clock", "mock_clock"}  # the fixtures of pytest-trio


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item):
    """pytest-trio runs a test's async fixtures in this phase, too."""
    if MOCK_CLOCKS.isdisjoint(item.fixturenames):
        trio._core._run._r.seed(SEED)
        return (yield)
    with repeatable(SEED), _seeded_generators(), _idle_machine():
        return (yield)


@contextmanager
def _seeded_generators():
    """Give each `random.Random()` a seed of its own. Election timeouts and retries use them."""
    seeds, set_seed = random.Random(SEED), random.Random.seed

    def seed(rng, value=None):
        set_seed(rng, seeds.getrandbits(64) if value is None else value)

    with patch.object(random.Random, "seed", seed):
        yield


def _idle_machine():
    """A member batches its work differently while it has to wait for a real CPU."""
    return patch("trioetcd.server.node.seams.CPULoad.is_busy", lambda _: False)
