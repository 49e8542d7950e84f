"""Settings of all tests."""

from __future__ import annotations

import signal
import sys

import pytest
from hypothesis import HealthCheck, settings

pytest_plugins = ["pytester"]

# The same examples at every run, however slow the machine is at the moment.  Others are found with
# `--hypothesis-profile=default`.
settings.register_profile(
    "steady", derandomize=True, deadline=None, suppress_health_check=[HealthCheck.too_slow]
)
settings.load_profile("steady")


class OneName:
    """A checkout's modules have one name each: `trioetcd.wire...`, never `wire...`."""

    @staticmethod
    def find_spec(name: str, path: object = None, target: object = None) -> None:
        if name in ("wire", "actors"):
            raise ImportError(f"import trioetcd.{name}, or its modules are loaded twice")


def pytest_configure() -> None:
    sys.meta_path.insert(0, OneName)
    _take_interrupts()


def _take_interrupts() -> None:
    """A script's background job ignores Ctrl-C, and so would all that its tests start."""
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)


LONG = ("tests/sim/", "tests/system/", "tests/promises/")  # files of minutes each


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Long files first: of several processes, none is left with one of them at the end."""
    items.sort(key=lambda item: not item.nodeid.startswith(LONG))
