"""`grpc-proxy start` has etcd's flags, and refuses wrong ones before it listens."""

import re
import subprocess

import pytest

from tests.interop.etcd_programs import EXTRA
from trioetcd.cli.main import main
from trioetcd.cli.proxies.grpc_proxy import grpc_proxy
from trioetcd.cli.proxies.grpc_proxy_flags import FLAGS


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        ("--experimental-serializable-ordering", "--experimental-serializable-ordering is not"),
        ("--experimental-leasing-prefix=a", "--experimental-leasing-prefix is not"),
        ("--experimental-enable-grpc-logging", "--experimental-enable-grpc-logging is not"),
        ("--auto-tls --client-crl-file=a", "needs --trusted-ca-file"),
        ("--auto-tls --trusted-ca-file=a", "must both be present"),
        ("--resolver-prefix=a", "invalid resolver-ttl 0"),
        ("--resolver-ttl=5", "invalid resolver-prefix"),
        ("--resolver-prefix=a --resolver-ttl=5 --advertise-client-url=", "invalid advertise-"),
        ("--tls-min-version=TLS1.1", "tls-min-version is invalid"),
        ("--tls-min-version=TLS1.3 --tls-max-version=TLS1.2", "is greater than max version"),
        ("--tls-min-version=TLS1.3 --listen-cipher-suites=a", "cipher suites cannot be"),
        ("--auto-tls --self-signed-cert-validity=0", "must be greater than 0"),
        ("--max-concurrent-streams=4294967296", "must be at most"),
    ],
)
def test_wrong_flags_are_refused_by_name(flags: str, message: str, capsys):
    assert grpc_proxy(["start", "--endpoints=", *flags.split()], "etcd grpc-proxy") == 1
    assert message in capsys.readouterr().err


@pytest.mark.parametrize("name", ["etcd", "trioetcd"])
def test_the_command_exists_under_both_names(name: str, capsys):
    assert main(["grpc-proxy", "start", "--help"], name) == 0
    text = capsys.readouterr().out
    assert f" {name} grpc-proxy start [flags]" in text
    assert "(default [127.0.0.1:2379])" in text


@pytest.mark.slow
@pytest.mark.parametrize("release", [one for one in EXTRA if one.startswith(("3.6", "3.7"))])
def test_flags_and_defaults_are_etcds(release: str):
    command = [EXTRA[release], "grpc-proxy", "start", "--help"]
    text = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    theirs = dict(re.findall(r"^ +--(\S+).*?(?:\(default (\S+)\))?$", text, re.MULTILINE))
    theirs["cors"] = ""  # etcd's proxy serves every origin
    assert {name: one.shown_default if one.default else "" for name, one in FLAGS.items()} == theirs
