"""Settings of all tests."""

import gc
import os
import signal
import sys

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

pytest_plugins = [
    "pytester",
    "tests.collection",
    "tests.hangs",
    "tests.prerequisites",
    "tests.repeatability",
    "tests.retries",
    "tests.selection",
    "tests.timing",
]
if sys.platform == "win32":
    pytest_plugins.append("tests.platforms.windows_selection")

# Support modules whose failed assertions show their operands, as those of a test file do.
pytest.register_assert_rewrite(
    "tests.actors.lease.world",
    "tests.architecture.dependencies",
    "tests.cli.tools.doctor.samples",
    "tests.cli.serve.command_line",
    "tests.client.contract.sweep",
    "tests.client.lifecycle.guarantees",
    "tests.client.recipes.settings_models",
    "tests.interop.crossing.calls",
    "tests.interop.joining",
    "tests.server.api.gateway.websocket_service",
    "tests.server.api.services.permission_outcomes",
    "tests.server.metrics.scraping",
    "tests.server.node.duties.reclaiming",
    "tests.server.peer.membership",
    "tests.sim.damage.repairs",
    "tests.sim.joining",
    "tests.sim.replicas",
    "tests.wire.tls.engine_pair",
)

COLLECTED_OBJECTS = 20_000  # new objects, after which the garbage collector runs

# The same examples at every run, however slow the machine is at the moment.  Others are found with
# `--sweep-seed`; see tests/repeatability.py.
settings.register_profile(
    "steady", derandomize=True, deadline=None, suppress_health_check=[HealthCheck.too_slow]
)
settings.load_profile("steady")
# Hypothesis would parse every imported module of the project, to use its constants as examples.
# That takes seconds, and makes a test's examples depend on which other tests were collected.
providers.is_local_module_file = lambda path: False


class OneName:
    """A checkout's modules have one name each: `trioetcd.wire...`, never `wire...`."""

    @staticmethod
    def find_spec(name: str, path: object = None, target: object = None) -> None:
        if name in ("wire", "actors"):
            raise ImportError(f"import trioetcd.{name}, or its modules are loaded twice")


def pytest_configure() -> None:
    sys.meta_path.insert(0, OneName)
    _take_interrupts()
    # No proxy for gRPC, while pip keeps its own.  grpcio does not know `*`.
    os.environ["no_grpc_proxy"] = "*,localhost,127.0.0.1,::1"  # noqa: SIM112


def _take_interrupts() -> None:
    """A script's background job ignores Ctrl-C, and so would all that its tests start.

    The same holds for SIGHUP under `nohup`.  Unlike an ignored signal, a handler is not inherited.
    """
    if hasattr(signal, "SIGHUP") and signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:
        signal.signal(signal.SIGHUP, lambda *_: None)
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.fixture(autouse=True, scope="module")
def _cheap_garbage_collection() -> None:
    """Collect less often, and exempt the collected tests and the caches of earlier files."""
    gc.collect()
    gc.freeze()
    gc.set_threshold(COLLECTED_OBJECTS)
