"""A pytest plugin that makes tests under a mock clock take the same course in every run.

Without it, a race in such a test fails CI now and then, and cannot be reproduced. With it, the test
passes or fails for its seed, and `TRIOETCD_SCHEDULER_SEED` tries another one. The seed does not
control threads, sockets, the wall clock, or the order of sets.

Fixed seeds never find anything new, so the complete sweep passes `--sweep-seed`. That seed replaces
Hypothesis's, and in slow tests it is added to the seeds of the scheduler and of the simulations.
"""

import os
import random
from contextlib import contextmanager
from unittest.mock import patch

import pytest
import trio
from hypothesis import settings

from trioetcd.process.trio_internals import repeatable

SEED = int(os.environ.get("TRIOETCD_SCHEDULER_SEED", "0"))
MOCK_CLOCKS = {"autojump_clock", "mock_clock"}  # the fixtures of pytest-trio


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--sweep-seed",
        type=int,
        default=0,
        metavar="N",
        help="vary the seeds of the scheduler, the simulator and Hypothesis in slow tests",
    )


@pytest.hookimpl(tryfirst=True)  # before Hypothesis's plugin reads its option
def pytest_configure(config: pytest.Config) -> None:
    if config.option.sweep_seed:
        config.option.hypothesis_seed = config.option.sweep_seed
        settings.register_profile("sweep", settings(), derandomize=False, database=None)
        settings.load_profile("sweep")


def pytest_terminal_summary(terminalreporter, config: pytest.Config) -> None:
    if seed := config.option.sweep_seed:
        terminalreporter.line(
            f"Seeds: scheduler {SEED + seed}, simulator from {seed}, Hypothesis {seed}. "
            f"To repeat a test: ./scripts/test.sh --sweep-seed={seed} TEST"
        )


@pytest.fixture
def seed_offset(request: pytest.FixtureRequest) -> int:
    """What a test that holds for any seed adds to its own. It is 0 outside the complete sweep."""
    return _offset(request.node)


def _offset(item: pytest.Item) -> int:
    # A case that is selected alone is its test's whole sample, and is then not marked as slow.
    may_be_slow = any(map(item.get_closest_marker, ("slow", "quick")))
    return item.config.option.sweep_seed if may_be_slow else 0


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item):
    """pytest-trio runs a test's async fixtures in this phase, too."""
    seed = SEED + _offset(item)
    if MOCK_CLOCKS.isdisjoint(item.fixturenames):
        trio._core._run._r.seed(seed)
        return (yield)
    with repeatable(seed), _seeded_generators(seed):
        return (yield)


@contextmanager
def _seeded_generators(first_seed):
    """Give each `random.Random()` a seed of its own. Election timeouts and retries use them."""
    seeds, set_seed = random.Random(first_seed), random.Random.seed

    def seed(rng, value=None):
        set_seed(rng, seeds.getrandbits(64) if value is None else value)

    with patch.object(random.Random, "seed", seed):
        yield
