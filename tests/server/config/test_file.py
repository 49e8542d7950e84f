"""`--config-file`: its keys, sections and types, and what is wrong with one."""

import json
from typing import Any

import pytest
import yaml

from trioetcd.server.config.file import read_file
from trioetcd.server.config.server import build
from trioetcd.server.config.sources import ConfigError, read_command_line


def values(text: str) -> dict[str, Any]:
    return read_file(text, "etcd.yml").values


@pytest.mark.parametrize(
    ("name", "text", "value"),
    [
        ("scrub-interval", "1h", 3600),
        ("election-timeout", "1.1s", 1100),
        ("heartbeat-interval", "50ms", 50),
        ("heartbeat-interval", "50", 50),
        ("auth-token-ttl", "5m", 300),
    ],
)
def test_a_duration_means_the_same_in_the_file_and_as_a_flag(name, text, value):
    assert values(f"{name}: {text}") == {name: value}
    assert read_command_line([f"--{name}={text}"]).values == {name: value}


@pytest.mark.parametrize(
    ("text", "is_warned"),
    [("60", True), ("600000", True), ("0", False), ("60s", False), ("5000000", False)],
)
def test_nanoseconds_that_nobody_can_have_meant_get_a_warning(text, is_warned):
    remarks = read_file(f"scrub-interval: {text}", "etcd.yml").remarks
    keys = [remark.fields["key"] for remark in remarks if remark.is_warning]
    assert keys == ["scrub-interval"] * is_warned


def test_a_file_has_nanoseconds_and_sections():
    text = """
name: s1
data-dir: /var/lib/etcd
heartbeat-interval: 500
election-timeout: 5000
grpc-keepalive-min-time: 6000000000
listen-client-urls: https://127.0.0.1:2379,https://127.0.0.2:2379
advertise-client-urls: https://127.0.0.1:2379
log-outputs: [stderr]
cert-file: ignored-at-the-top.pem
unknown-key: 1
client-transport-security:
  cert-file: server.pem
  key-file: server-key.pem
  client-cert-auth: true
  trusted-ca-file: ca.pem
peer-transport-security:
  allowed-cn: [a, b]
socket-options: {reuse-port: true}
"""
    config = build(read_file(text, "etcd.yml"))
    assert config.node.name == "s1"
    assert config.node.election_timeout == 5.0
    assert config.listen.keep_alive.min_time == 6.0
    assert len(config.listen.client_urls) == 2
    assert config.log.outputs == ("stderr",)
    assert config.listen.client_tls.cert_file == "server.pem"
    assert config.listen.client_tls.client_cert_auth
    assert config.listen.peer_tls.allowed_cn == ("a", "b")
    assert config.listen.reuse_port


def test_a_file_may_be_json():
    assert values(json.dumps({"name": "j", "pre-vote": False})) == {"name": "j", "pre-vote": False}


@pytest.mark.parametrize("text", ["", "---\n", "# nothing\n", "{}"])
def test_an_empty_file_sets_nothing(text: str):
    assert values(text) == {}


def test_loading_a_file_is_logged():
    (remark,) = read_file("name: a", "etcd.yml").remarks
    assert remark.message.startswith("loaded server configuration, other configuration")
    assert remark.fields == {"path": "etcd.yml"}
    assert not remark.is_warning


def test_discovery_has_sections_in_sections():
    text = """
discovery-config:
  token: t
  client:
    endpoints: [http://a:1, http://b:1]
    dial-timeout: 2000000000
    secure: {cacert: ca.pem, insecure-transport: false}
    auth: {username: u, password: p}
"""
    assert values(text) == {
        "discovery-token": "t",
        "discovery-endpoints": ("http://a:1", "http://b:1"),
        "discovery-dial-timeout": 2.0,
        "discovery-cacert": "ca.pem",
        "discovery-insecure-transport": False,
        "discovery-user": "u",
        "discovery-password": "p",
    }


@pytest.mark.parametrize(
    ("line", "found"),
    [
        ("snapshot-count: 10000.0", {"snapshot-count": 10_000}),
        ("pre-vote: yes", {"pre-vote": True}),
        ("Pre-Vote: false", {"pre-vote": False}),
        ("experimental-compact-hash-check-time: 5000000000", {"compact-hash-check-time": 5.0}),
        ("initial-cluster-token: 2026-11-24", {"initial-cluster-token": "2026-11-24"}),
        ("log-outputs: a,b", {"log-outputs": ("a", "b")}),
        ("name: ''", {"name": ""}),
    ],
)
def test_values_are_of_their_flags_types(line: str, found: dict[str, Any]):
    assert values(line) == found


@pytest.mark.parametrize(
    "line",
    [
        "name:",
        "name: ~",
        "listen-metrics-urls: ''",
        "initial-cluster-state: ''",
        "config-file: other.yml",
        "version: true",
        "discovery-fallback: 'proxy'",
        "snapshot: 3",
        "5: x",
        "client-transport-security:",
        "client-transport-security: {unknown: x}",
        "trusted-ca-file: counts-only-in-its-section.pem",
    ],
)
def test_empty_values_count_as_not_given(line: str):
    assert values(line) == {}


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("- a\n", "etcd.yml: not a mapping"),
        ("a: [", "etcd.yml: while parsing"),
        ("\tname: a", "etcd.yml: while scanning"),
        ("client-transport-security: x", "etcd.yml: client-transport-security: not a mapping"),
        ("discovery-config: {client: []}", "etcd.yml: discovery-config.client: not a mapping"),
        ("snapshot-count: many", "etcd.yml: snapshot-count: 'many': must be a whole number"),
        ("snapshot-count: '10'", "etcd.yml: snapshot-count: '10': must be a whole number"),
        ("snapshot-count: -1", "etcd.yml: snapshot-count: -1: parse error"),
        ("snapshot-count: true", "etcd.yml: snapshot-count: True: must be a whole number"),
        ("grpc-keepalive-interval: 5 s", "'5 s': must be a duration in ms, s, m or h"),
        ("grpc-keepalive-interval: 1.5", "1.5: must be whole nanoseconds"),
        ("election-timeout: 1.5ms", "must be whole milliseconds"),
        ("auth-token-ttl: -5m", "must be whole seconds"),
        ("pre-vote: 1", "etcd.yml: pre-vote: 1: must be true or false"),
        ("pre-vote: 'true'", "'true': must be true or false"),
        ("initial-cluster-token: 010", "etcd.yml: initial-cluster-token: 8: must be a string"),
        ("listen-client-urls: [http://127.0.0.1:1]", "must be a string"),
        ("listen-client-urls: foo", "'foo': URL scheme must be http, https, unix, or unixs: foo"),
        ("initial-cluster-state: x", "'x': invalid value"),
        ("feature-gates: Nope=true", "unrecognized feature gate: Nope"),
        (
            "peer-transport-security: {client-cert-auth: 1}",
            "peer-transport-security.client-cert-auth: 1: must be true or false",
        ),
        ("name: !!python/object:os.system {}", "could not determine a constructor"),
    ],
)
def test_errors_in_a_file_take_one_line(text: str, words: str):
    with pytest.raises(ConfigError) as caught:
        read_file(text, "etcd.yml")
    assert str(caught.value).startswith("cannot parse etcd.yml: ")
    assert words in str(caught.value)
    assert "\n" not in str(caught.value)


def test_a_file_need_not_set_advertised_urls():
    config = build(read_file("listen-client-urls: http://127.0.0.1:2379", "etcd.yml"))
    assert list(config.node.client_urls) == ["http://localhost:2379"]


@pytest.mark.parametrize(
    ("line", "found"),
    [
        ("quota-backend-bytes: 8e9", {"quota-backend-bytes": 8_000_000_000}),
        ("quota-backend-bytes: 1.5e9", {"quota-backend-bytes": 1_500_000_000}),
        ("quota-backend-bytes: 0o17", {"quota-backend-bytes": 15}),
        ("force-new-cluster: y", {"force-new-cluster": True}),
        ("force-new-cluster: N", {"force-new-cluster": False}),
        ("initial-cluster-token: 12:30:45", {"initial-cluster-token": "12:30:45"}),
        ("initial-cluster-token: =", {"initial-cluster-token": "="}),
        ("initial-cluster-token: <<", {"initial-cluster-token": "<<"}),
        ("name:\ta\t# who", {"name": "a"}),
        ("client-transport-security: {cert-file:\ta,\tkey-file: b}", None),
    ],
)
def test_yaml_means_what_it_means_to_go(line: str, found: dict[str, Any] | None):
    assert values(line) == (found or {"cert-file": "a", "key-file": "b"})


@pytest.mark.parametrize(
    "line", ["quota-backend-bytes: 1:30", "quota-backend-bytes: '8e9'", "quota-backend-bytes: .inf"]
)
def test_values_that_go_does_not_read_as_numbers_are_rejected(line: str):
    with pytest.raises(ConfigError, match="must be a whole number"):
        values(line)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_file_may_be_saved_in_every_encoding_of_unicode(encoding: str):
    given = read_file("name: café\r\n".encode(encoding), "etcd.yml")
    assert given.values == {"name": "café"}


def test_a_file_in_another_encoding_is_refused_with_the_place():
    with pytest.raises(ConfigError, match=r"etcd\.yml: unacceptable character.*position 9"):
        read_file("name: café".encode("latin-1"), "etcd.yml")


def warnings(text: str) -> list[dict[str, object]]:
    return [dict(remark.fields) for remark in read_file(text, "").remarks if remark.is_warning]


@pytest.mark.parametrize(
    ("text", "fields"),
    [
        ("data_dir: /d", {"key": "data_dir", "did_you_mean": "data-dir"}),
        (
            "quota-backend-byte: 7",
            {"key": "quota-backend-byte", "did_you_mean": "quota-backend-bytes"},
        ),
        ("zzz: 1", {"key": "zzz"}),
        ("5: x", {"key": "5"}),
        (
            "cert-file: a",
            {
                "key": "cert-file",
                "did_you_mean": (
                    "client-transport-security.cert-file or peer-transport-security.cert-file"
                ),
            },
        ),
        (
            "peer-transport-security: {trusted-ca: a}",
            {"key": "peer-transport-security.trusted-ca", "did_you_mean": "trusted-ca-file"},
        ),
        (
            "discovery-config: {client: {endpoint: a}}",
            {"key": "discovery-config.client.endpoint", "did_you_mean": "endpoints"},
        ),
    ],
)
def test_an_unknown_key_is_named_with_the_nearest_known_one(text: str, fields: dict[str, object]):
    assert warnings(text) == [fields]


def test_known_keys_and_those_of_old_releases_get_no_warning():
    assert warnings("Name: a\nsnapshot: 3\ndiscovery-fallback: proxy\nenable-v2: true") == []
    assert warnings("discovery-config: {client: {secure: {cert: a}}}") == []


def test_only_the_first_document_counts_as_for_etcd():
    given = read_file("name: a\n---\nname: b\n", "etcd.yml")
    assert given.values == {"name": "a"}
    assert "all but the first document" in given.remarks[-1].message
    assert warnings("---\nname: a\n---\n") == []


def test_a_flag_and_its_experimental_twin_are_refused_in_a_file_too():
    with pytest.raises(ConfigError, match="Use only --corrupt-check-time"):
        values("corrupt-check-time: 1\nexperimental-corrupt-check-time: 1")


def test_dates_are_still_dates_elsewhere():
    assert not isinstance(yaml.safe_load("2026-11-24"), str)


def doubling(form: str) -> str:
    """Twenty values, each of which has two aliases to the one before."""
    lines = [f"a{n + 1}: &a{n + 1} " + form % f"*a{n}, *a{n}" for n in range(20)]
    return "\n".join(["a0: &a0 {a: b}", *lines, "log-outputs: *a20"])


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("name: 0x_", "invalid int, line 1, column 7"),
        ("name: !!float ''", "invalid float"),
        ("name: !!bool maybe", "invalid bool"),
        ("name: !!timestamp now", "invalid timestamp"),
        (r'data-dir: "C:\U99999999"', "escape"),
        ("- " * 5000, "nested too deeply"),
        *((f"max-wals: {base}" + "7" * 5000, "whole number") for base in ("", "0x", "0o")),
        ("grpc-keepalive-timeout: " + "9" * 400, "must be a duration"),
        (doubling("[%s]"), "aliases expand"),
        (doubling("{<<: [%s]}"), "aliases expand"),
        ("log-outputs: &a [*a]", "aliases expand"),
    ],
    ids=lambda text: text[:30],
)
def test_yaml_that_pyyaml_cannot_handle_is_refused_with_its_cause(text: str, cause: str):
    with pytest.raises(ConfigError, match=cause):
        values(text)


def test_an_alias_refers_to_the_latest_anchor_of_its_name():
    text = "name: &x a\nwal-dir: *x\ninitial-cluster-token: &x b\ndata-dir: *x"
    assert list(values(text).values()) == ["a", "a", "b", "b"]


def test_a_syntax_error_is_one_line_without_a_caret():
    with pytest.raises(ConfigError, match=r"\A[^\n^]*line 1, column 7: cors: \*[^\n^]*\Z"):
        values("cors: *")


def test_aliases_and_merges_repeat_settings():
    text = "client-transport-security: &tls {cert-file: a}\npeer-transport-security: {<<: *tls}"
    assert values(text) == {"cert-file": "a", "peer-cert-file": "a"}
