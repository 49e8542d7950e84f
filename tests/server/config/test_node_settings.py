"""An embedded member refuses what `serve` refuses, or warns if it can run with the value."""

from dataclasses import fields, is_dataclass
from datetime import timedelta
from typing import get_args, get_type_hints
from unittest.mock import Mock

import pytest

import trioetcd
from tests.seams import open_node
from trioetcd import CompactionSettings, NodeSettings
from trioetcd.actors.snapshot.actor import Retention
from trioetcd.server.config.embedded_checks import log_doubtful_settings
from trioetcd.server.config.node_settings import TracingSettings
from trioetcd.server.config.server import load
from trioetcd.server.config.sources import ConfigError, UsageError
from trioetcd.wire.support.log import NullLog


@pytest.mark.parametrize(
    "times",
    [
        {"heartbeat_interval": 100},
        {"election_timeout": float("inf")},
        {"election_timeout": 0},
        {"election_timeout": 0.1},
        {"election_timeout": float("nan")},
        {"heartbeat_interval": 0},
        {"heartbeat_interval": -1},
        {"corrupt_check_interval": -1},
    ],
)
def test_a_wrong_time_is_refused_with_its_unit(times):
    with pytest.raises(ValueError, match=f"`({'|'.join(times)})`.* seconds"):
        NodeSettings(**times)


@pytest.mark.parametrize("seconds", [0.3, 50, 60, 300])
def test_times_that_work_are_accepted(seconds):
    assert NodeSettings(election_timeout=seconds).election_timeout == seconds


def assert_serve_refuses(flags: str) -> None:
    with pytest.raises((ConfigError, UsageError)) as refused:
        load(flags.split(), {}, lambda path: "")
    assert "not defined" not in str(refused.value)


@pytest.mark.parametrize(
    ("flags", "kind", "name", "value"),
    [
        ("--name=\udc80", NodeSettings, "name", "\udc80"),
        ("--initial-cluster-token=\udc80", NodeSettings, "cluster_token", "\udc80"),
        ("--founders=\udc80=http://a:1", NodeSettings, "founders", {"\udc80": ("http://a:1",)}),
        ("--reported-version=3.5", NodeSettings, "release", "3.5"),
        ("--max-txn-ops=-1", NodeSettings, "max_txn_ops", -1),
        ("--max-request-bytes=-1", NodeSettings, "max_request_bytes", -1),
        ("--max-wals=-1", NodeSettings, "retention", Retention(max_wals=-1)),
        ("--compact-hash-check-time=-1s", NodeSettings, "compact_hash_check_interval", -1),
        ("--auto-compaction-retention=-1s", CompactionSettings, "retention", -1),
        ("--compaction-batch-limit=-1", CompactionSettings, "batch_keys", -1),
        (
            "--enable-distributed-tracing --distributed-tracing-sampling-rate=2000000",
            TracingSettings,
            "sampling_ratio",
            2,
        ),
    ],
)
def test_a_value_that_cannot_work_is_refused_as_by_serve(flags, kind, name, value):
    assert_serve_refuses(flags)
    with pytest.raises(ValueError, match=f"`{name}"):
        kind(**{name: value})


async def problems_of(**settings) -> list[str]:
    """Run a member until it has served a write, and return its warnings about the settings."""
    problems = []

    class Log(NullLog):
        def warning(self, message, **fields):
            if "would refuse" in message:
                problems.append(fields["problem"])

    async with open_node(NodeSettings(**settings), log=Log()) as node, node.client() as client:
        await client.put("a", "1")
    return problems


@pytest.mark.parametrize(
    ("flags", "name", "value"),
    [
        ("--election-timeout=60s", "election_timeout", 60),
        ("--heartbeat-interval=500ms", "heartbeat_interval", 0.5),
        ("--scrub-interval=-1s", "scrub_interval", -1),
        ("--max-learners=-1", "max_learners", -1),
        ("--bcrypt-cost=-1", "bcrypt_cost", -1),
        ("--bootstrap-defrag-threshold-megabytes=-1", "defrag_threshold_bytes", -1),
        ("--reported-version=3.8.0", "release", "3.8.0"),
        ("--audit-log=stdout", "audit_log", "stdout"),
        ("--join-user=root:secret", "join_user", "root:secret"),
        ("--advertise-client-urls=localhost:1", "client_urls", ("localhost:1",)),
        ("--initial-advertise-peer-urls=http://:1", "peer_urls", ("http://:1",)),
        ("--initial-cluster=default=a", "initial_cluster", {"default": ("a",)}),
    ],
)
async def test_a_value_that_only_serve_refuses_gets_a_warning(
    flags, name, value, tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    assert_serve_refuses(flags)
    [problem] = await problems_of(**{name: value})
    assert f"`{name}`" in problem
    assert "secret" not in problem


@pytest.mark.parametrize(
    "settings",
    [
        {},
        {"election_timeout": 50},
        {"election_timeout": 0.35, "heartbeat_interval": 0.07},
        {"client_urls": ("unix:///run/etcd.sock",)},
        {"corrupt_check_interval": 0},
    ],
)
async def test_usual_values_get_no_warning(settings):
    assert await problems_of(**settings) == []


@pytest.mark.parametrize(
    ("kind", "name", "value"),
    [
        (NodeSettings, "election_timeout", "2s"),
        (NodeSettings, "election_timeout", timedelta(seconds=2)),
        (NodeSettings, "quota_bytes", "8GB"),
        (NodeSettings, "name", 1),
        (NodeSettings, "max_learners", "many"),
        (NodeSettings, "scrub_interval", "often"),
        (NodeSettings, "max_txn_ops", None),
        (NodeSettings, "quota_bytes", None),
        (NodeSettings, "root_password", None),
        (NodeSettings, "tokens", "simple"),
        (NodeSettings, "tracing", True),
        (NodeSettings, "join", None),
        (NodeSettings, "retention", 3600),
        (NodeSettings, "compaction", 3600),
        (CompactionSettings, "retention", "1h"),
    ],
)
def test_a_value_of_the_wrong_type_is_refused_with_its_field(kind, name, value):
    with pytest.raises(TypeError, match=f"`{name}` must be"):
        kind(**{name: value})


def test_an_infinite_quota_is_refused():
    with pytest.raises(ValueError, match="`quota_bytes` must be finite"):
        NodeSettings(quota_bytes=float("inf"))


@pytest.mark.parametrize("heartbeat", [0.1, 100])
async def test_an_election_timeout_in_milliseconds_runs_with_a_warning(heartbeat):
    [problem] = await problems_of(election_timeout=1000, heartbeat_interval=heartbeat)
    assert "`election_timeout` is 1000 seconds, not milliseconds" in problem


@pytest.mark.parametrize(
    ("name", "given"),
    [
        ("name", None),
        ("max_learners", "3"),
        ("max_txn_ops", "64"),
        ("scrub_interval", "1m"),
        ("retention", Retention(max_wals="3")),
    ],
)
def test_a_text_or_none_is_not_converted(name, given):
    with pytest.raises(TypeError, match="` must be a"):
        NodeSettings(**{name: given})


@pytest.mark.parametrize(("name", "joinable"), [("", True), ("", False), ("a", True)])
def test_only_a_member_with_peers_is_warned_of_a_missing_name(name, joinable):
    log_doubtful_settings(NodeSettings(name=name, joinable=joinable), log := Mock())
    assert log.warning.called == (joinable and not name)


@pytest.mark.parametrize(
    ("kind", "name"),
    [
        (kind, one.name)
        for kind in (NodeSettings, CompactionSettings, Retention)
        for one in fields(kind)
        if type(one.default) in (int, float)
    ],
)
async def test_none_in_place_of_a_number_is_refused_by_name_or_works(kind, name, tmp_path):
    settings, refusal = {name: None}, ""
    try:
        if kind is not NodeSettings:
            settings = {"retention" if kind is Retention else "compaction": kind(**settings)}
        NodeSettings(**settings)
    except TypeError as error:
        refusal = str(error)
    if refusal:
        assert f"`{name}` must be a number" in refusal
    else:
        assert await problems_of(data_dir=tmp_path, fsync=False, **settings) == []


async def test_a_switch_that_is_given_as_text_causes_a_warning():
    assert await problems_of(auto_reclaim="false") == [
        "`auto_reclaim` should be True or False: the text 'false' counts as True"
    ]


def test_the_class_of_every_setting_is_public():
    kinds = {
        kind for hint in get_type_hints(NodeSettings).values() for kind in (hint, *get_args(hint))
    }
    public = {getattr(trioetcd, name) for name in trioetcd.__all__}
    assert set(filter(is_dataclass, kinds)) - public == set()


def test_the_settings_do_not_show_the_key_that_signs_tokens():
    tokens = trioetcd.JWTSettings("HS256", private_key=b"sesame")
    assert "sesame" not in repr(NodeSettings(tokens=tokens))
