"""No flag of `serve` is accepted and then silently ignored.

This file follows each flag to its setting, and `test_every_setting.py` continues from there.
"""

from dataclasses import is_dataclass, replace

import pytest

from trioetcd.server.config import checks, node_settings, server, server_settings
from trioetcd.server.config.flag import Flag, flags_of, parse_urls, show_value
from trioetcd.server.config.flags import BY_NAME, FLAGS

SETTINGS = [
    kind
    for module in (server, server_settings, node_settings)
    for kind in vars(module).values()
    if is_dataclass(kind) and kind.__module__ == module.__name__
]
# These end the command, accept only one value, or are reported as having no effect.
NOT_SETTINGS = {"check", "version", "config-file", "enable-v2", "discovery-fallback", "logger"}
NOT_SETTINGS |= {*checks.REFUSED, *checks.NO_EFFECT}
# Turns on the features whose flags otherwise do not count.
USUAL = {
    "listen-client-urls": "https://127.0.0.1:2379",
    "advertise-client-urls": "https://127.0.0.1:2379",
    "cert-file": "cert",
    "key-file": "key",
    "enable-distributed-tracing": "true",
}
DISCOVERY = {"discovery-token": "token", "discovery-endpoints": "a:1"}
JOIN = {"join": "http://a:1", "join-cert": "cert", "join-key": "key"}
PEER_TLS = {"peer-cert-file": "cert", "peer-key-file": "key"}
# What a flag needs besides USUAL, by the beginning of its name.
NEEDS = {
    "discovery-token": DISCOVERY,
    "discovery-endpoints": DISCOVERY,
    "join": JOIN,
    "repl": JOIN,
    "peer-cert-file": PEER_TLS,
    "peer-key-file": PEER_TLS,
    "client-cert-auth": {"trusted-ca-file": "ca"},
    "peer-client-cert-auth": {"peer-trusted-ca-file": "ca"},
    "peer-certs-dir": {
        "peer-certs-dir": "certs",
        "listen-peer-urls": "https://127.0.0.1:1",
        "initial-advertise-peer-urls": "https://127.0.0.1:1",
    },
    "enable-log-rotation": {"log-outputs": "file"},
    "log-rotation": {"log-outputs": "file", "enable-log-rotation": "true"},
    "compact-hash": {"feature-gates": "CompactHashCheck=true"},
    "experimental-enable-lease-checkpoint-": {"feature-gates": "LeaseCheckpoint=true"},
}
# For the flags that do not accept any text or number.
VALUES = {
    "enable-distributed-tracing": "false",
    "max-concurrent-streams": "7",
    "feature-gates": "LeaseCheckpoint=true",
    "reported-version": "3.5.0",
    "initial-cluster": "a=http://a:1",
    "founders": "a=http://a:1",
    "initial-cluster-state": "existing",
    "auto-compaction-retention": "1h",
    "auto-compaction-mode": "revision",
    "cipher-suites": "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    "tls-min-version": "TLS1.3",
    "tls-max-version": "TLS1.3",
    "cors": "http://a:1",
    "log-level": "debug",
    "log-format": "console",
    "log-rotation-config-json": '{"maxsize": 1}',
    "metrics": "extensive",
}


def other_value(flag: Flag) -> str:
    if flag.name in VALUES:
        return VALUES[flag.name]
    if isinstance(flag.default, bool):
        return show_value(not flag.default)
    if isinstance(flag.default, int | float):
        return show_value(flag.default + 2)
    return "http://127.0.0.1:2" if flag.parse is parse_urls else "other"


def settings(flags: dict[str, str]) -> server.ServerConfig:
    words = [f"--{name}={value}" for name, value in flags.items()]
    return replace(server.load(words, {}, lambda path: "secret"), remarks=())


@pytest.mark.parametrize(
    "flag",
    [flag for flag in FLAGS if not (flag.ignored or flag.name in NOT_SETTINGS)],
    ids=lambda flag: flag.name,
)
def test_a_flag_changes_a_setting(flag: Flag):
    needed = next((more for start, more in NEEDS.items() if flag.name.startswith(start)), {})
    before = USUAL | needed
    after = before | {flag.name: other_value(flag)}
    assert settings(after) != settings(before), f"config/server.py does not use --{flag.name}"


def test_each_flag_is_declared_once():
    names = [name for flag in FLAGS for name in (flag.name, *flag.aliases)]
    assert [name for name in names if names.count(name) > 1] == []
    for kind in SETTINGS:
        for flag in flags_of(kind).values():
            assert flag.name in BY_NAME, f"add {kind.__name__} to SETTINGS in config/flags.py"
            used = BY_NAME[flag.name]
            assert used == replace(flag, section=used.section), f"--{flag.name} is declared twice"


def test_serve_and_an_embedded_member_have_the_same_defaults():
    assert settings({}).node == node_settings.NodeSettings(
        data_dir="default.etcd",
        initial_cluster={"default": ("http://localhost:2380",)},
        joinable=True,
    )
