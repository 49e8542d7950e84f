"""Running members read every setting.

A flag can be parsed, checked, documented and logged, and still have no effect. A search of the
source does not reveal that, because other objects have attributes with the same names. So this test
runs members, and records which fields of their settings they read.

If a new setting is reported although the code uses it, turn its feature on in one of the runs.
"""

import ast
import random
import sys
from contextlib import suppress
from dataclasses import dataclass, fields, is_dataclass, replace
from functools import cache
from pathlib import Path
from traceback import walk_stack
from types import FrameType, SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
import trio
import trio.testing

from tests.free_port import free_port
from tests.seams import open_node
from tests.server.config.loading import configured
from trioetcd import CompactionSettings, NodeSettings, Retention
from trioetcd.actors.kernel import InlineExecutor
from trioetcd.cli.log_output import open_log
from trioetcd.server.config import log, node_settings, server, server_settings
from trioetcd.server.discovery.discover import discover
from trioetcd.server.discovery.errors import DiscoveryError
from trioetcd.server.startup import node_server
from trioetcd.wire.net.memory_network import MemoryNetwork
from trioetcd.wire.support.log import NullLog

SETTINGS = [Retention, log.LogSettings] + [
    kind
    for module in (server, server_settings, node_settings)
    for kind in vars(module).values()
    if is_dataclass(kind) and kind.__module__ == module.__name__
]
# These exist to be shown in the log or the metrics.  Their flags take effect through other fields.
ONLY_SHOWN = {
    "ClusterSettings.is_new",
    "NodeSettings._gates",
    "NodeSettings._misspelt",
    "NodeSettings._root_password_file",
    "ServerConfig.gates",
    "ServerConfig.remarks",
}
ONLY_FOR_THE_IMAGE = {"ServerConfig.names_data_dir"}  # see deploy/entrypoint.py
# A read has no effect if it happens during one of these functions, which validate or copy.
WITHOUT_EFFECT = {"__post_init__", "__repr__", "__eq__", "replace"}
WITHOUT_EFFECT |= {"configured", "log_doubtful_settings", "warn_of_certificates"}


def track_reads(kinds: list[type], monkeypatch: pytest.MonkeyPatch) -> set[str]:
    """Return the fields of these classes, as a set from which each read removes its field."""
    unread = {f"{kind.__name__}.{one.name}" for kind in kinds for one in fields(kind)}

    def read(settings: object, name: str) -> object:
        field = f"{type(settings).__name__}.{name}"
        if field in unread and has_effect(sys._getframe(1)):
            unread.discard(field)
        return object.__getattribute__(settings, name)

    for kind in kinds:
        monkeypatch.setattr(kind, "__getattribute__", read, raising=False)
    return unread


def has_effect(reader: FrameType) -> bool:
    if any(frame.f_code.co_name in WITHOUT_EFFECT for frame, _ in walk_stack(reader)):
        return False
    return reader.f_lineno not in lines_that_log(reader.f_code.co_filename)


@cache
def lines_that_log(path: str) -> set[int]:
    return {
        line
        for node in ast.walk(ast.parse(Path(path).read_text("utf-8")))
        if isinstance(node, ast.Call) and getattr(node.func, "attr", "") in log.LEVELS
        for line in range(node.lineno, node.end_lineno + 1)
    }


async def run_server(home: Path) -> None:
    """Start and stop the member of `serve`, with its optional features."""
    clients, peers = (f"https://127.0.0.1:{free_port()}" for _ in range(2))
    (home / "key").write_bytes(random.randbytes(32))
    config = configured(
        *(f"--data-dir={home}/data", "--unsafe-no-fsync", "--enable-distributed-tracing"),
        *(f"--listen-client-urls={clients}", f"--advertise-client-urls={clients}", "--auto-tls"),
        *(f"--listen-peer-urls={peers}", f"--initial-advertise-peer-urls={peers}"),
        *("--peer-auto-tls", f"--backup-to={home}/backup", f"--backup-key-file={home}/key"),
    )
    open_log(config.log)
    async with node_server.serve_node(config, NullLog(), is_new=True, ready=lambda: None):
        await trio.testing.wait_all_tasks_blocked()


async def run_embedded_members() -> None:
    """Let a member join another one, which has a root password and takes snapshots."""
    network, url = MemoryNetwork(), "http://127.0.0.1:2379"
    first = NodeSettings(
        joinable=True,
        root_password="secret",
        bcrypt_cost=4,
        retention=Retention(snapshot_count=2),
        compaction=CompactionSettings(retention=60),
    )
    second = NodeSettings(
        name="second",
        peer_urls=("http://127.0.0.1:7001",),
        join=(url,),
        join_user="root",
        join_password="secret",
    )
    options = {"network": network, "password_worker": InlineExecutor()}
    async with open_node(first, listen=[url], **options), open_node(second, **options):
        await trio.sleep(1)


async def try_discovery() -> None:
    """Look for the initial members in both ways, on an empty network in memory."""
    service = "--discovery-endpoints=a:1 --discovery-token=t --discovery-insecure-transport=false"
    names = AsyncMock(**{"services.return_value": []})
    for flags in (service, "--discovery-srv=example.com"):
        config = configured(*flags.split())
        with trio.move_on_after(1), suppress(DiscoveryError):
            await discover(config, MemoryNetwork(), names, random.Random(0), NullLog())


@pytest.mark.slow
def test_every_setting_is_read(monkeypatch, tmp_path):
    no_exporter = SimpleNamespace(Tracing=Mock(return_value=None))  # the extra may be missing
    monkeypatch.setitem(sys.modules, "trioetcd.server.api.observe.tracing", no_exporter)
    monkeypatch.setattr(node_server, "spare_collector", Mock())  # it would affect later tests
    unread = track_reads(SETTINGS, monkeypatch)
    trio.run(run_server, tmp_path)
    for run in (run_embedded_members, try_discovery):
        trio.run(run, clock=trio.testing.MockClock(autojump_threshold=0))
    assert sorted(unread - ONLY_SHOWN - ONLY_FOR_THE_IMAGE) == [], "no member has read these"


def test_validating_copying_and_logging_do_not_count_as_reading(monkeypatch):
    @dataclass
    class Settings:
        used: int = 1
        ignored: int = 1

        def __post_init__(self) -> None:
            assert self.ignored > 0

    unread = track_reads([Settings], monkeypatch)
    settings = replace(Settings())
    NullLog().info("starting", ignored=settings.ignored)
    assert settings.used == SimpleNamespace(ignored=1).ignored
    assert unread == {"Settings.ignored"}
