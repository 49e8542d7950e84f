"""What users give to torchrun, and how torch finds the backend."""

import subprocess
import sys

import pytest

from trioetcd import TLSSettings
from trioetcd.compat.torchrun.settings import parse_settings


def test_loading_the_entry_point_imports_neither_the_client_nor_torch():
    program = """if True:
        import sys
        from importlib.metadata import entry_points
        point = entry_points(group="torchrun.handlers")["etcd-v3"]
        before = set(sys.modules)
        assert callable(point.load()())
        print(*sorted(set(sys.modules) - before))
    """
    loaded = subprocess.check_output([sys.executable, "-c", program], text=True)
    assert loaded.split() == ["trioetcd", "trioetcd.compat", "trioetcd.compat.torchrun"]


def test_endpoints_get_a_scheme_and_a_port():
    urls = parse_settings("a:1, b,[::1],https://c/,", {}, {}).urls
    assert urls == ("http://a:1", "http://b:2379", "http://[::1]:2379", "https://c:2379")
    assert parse_settings("a", {"protocol": "HTTPS"}, {}).urls == ("https://a:2379",)


@pytest.mark.parametrize("names", ["ca_cert ssl_cert ssl_cert_key", "cacert cert key"])
def test_tls_files_have_the_names_of_both_of_torchs_backends(tmp_path, names):
    for name in names.split():
        (tmp_path / name).touch()
    config = {name: str(tmp_path / name) for name in names.split()}
    ca, certificate, key = config.values()
    settings = parse_settings("a", config, {})
    assert settings.tls == TLSSettings(trusted_ca_file=ca, cert_file=certificate, key_file=key)
    assert settings.urls == ("https://a:2379",)


@pytest.mark.parametrize(
    ("config", "seconds"),
    [({"timeout": 900}, 600), ({"timeout": "900"}, 900), ({"join_timeout": "5", "timeout": 9}, 5)],
)
def test_timeout_counts_only_if_the_user_has_given_it(config, seconds):
    assert parse_settings("a", config, {}).join_timeout == seconds


@pytest.mark.parametrize("saved", [b"se cret", b"se cret\n", b"\xef\xbb\xbfse cret\r\n"])
def test_the_password_comes_from_a_file_or_else_from_the_environment(tmp_path, saved, caplog):
    (file := tmp_path / "password").write_bytes(saved)
    environment = {"ETCDCTL_PASSWORD": "other"}
    settings = parse_settings("a", {"user": "u", "password_file": file}, environment)
    assert settings.password == "se cret"
    assert "se cret" not in repr(settings)
    assert parse_settings("a", {"user": "u"}, environment).password == "other"
    assert parse_settings("a", {}, environment).password == ""
    assert not caplog.text


@pytest.mark.parametrize("password", ["secret ", "secret\t", " secret"])
def test_white_space_around_a_password_in_a_file_gets_a_warning(tmp_path, password, caplog):
    (file := tmp_path / "password").write_text(f"{password}\n")
    assert parse_settings("a", {"user": "u", "password_file": file}, {}).password == password
    assert "ends with white space" in caplog.text
    assert "secret" not in caplog.text


@pytest.mark.parametrize(
    ("endpoint", "config", "message"),
    [
        ("", {}, "--rdzv-endpoint must name"),
        ("u:secret@a", {}, "password_file=FILE"),
        ("a", {"password": "secret"}, "password_file=FILE"),
        ("a", {"user": "u:secret"}, "password_file=FILE"),
        ("a", {"user": "u"}, "ETCDCTL_PASSWORD"),
        ("a", {"user": "u", "password_file": "/dev/null"}, "is empty"),
        ("a", {"password_file": __file__}, "needs user"),
        ("a", {"prefix": "/p"}, "no setting 'prefix'; it has etcd_prefix"),
        ("a", {"ttl": "2h"}, "ttl must be a whole number"),
        ("a", {"read_timeout": "0"}, "read_timeout must be a whole number from 1"),
        ("a", {"protocol": "grpc"}, "http or https"),
        ("a", {"ca_cert": "absent.pem"}, "cannot read ca_cert absent.pem: No such file"),
        ("a", {"ssl_cert_key": __file__}, "needs ssl_cert"),
        ("http://a", {"ca_cert": __file__}, "does not use https"),
        ("http://a", {"protocol": "https"}, "does not use https"),
    ],
)
def test_a_wrong_setting_is_named(endpoint, config, message):
    with pytest.raises(ValueError, match=message) as raised:
        parse_settings(endpoint, config, {})
    assert "secret" not in str(raised.value)
