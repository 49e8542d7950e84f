"""Parses and validates `--rdzv-endpoint` and `--rdzv-conf`."""

import logging
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from trioetcd import TLSSettings

PASSWORD_VARIABLE = "ETCDCTL_PASSWORD"
DEFAULT_PORT = 2379
DEFAULT_PREFIX = "/torch/elastic"
MAX_NUMBER = 10**9  # over 30 years in seconds, and less than etcd's longest TTL
IMPLICIT_TIMEOUT = ("timeout", 900)  # torchrun adds this setting if the user has not given it

TEXTS = ("etcd_prefix", "protocol", "ca_cert", "ssl_cert", "ssl_cert_key", "user", "password_file")
NUMBERS = (
    *("ttl", "read_timeout", "join_timeout", "last_call_timeout", "close_timeout"),
    *("heartbeat_timeout", "keep_alive_interval", "keep_alive_max_attempt"),
)
# torch's backends `etcd` and `etcd-v2` have different names for these settings.
ALIASES = {
    "key_prefix": "etcd_prefix",
    "cacert": "ca_cert",
    "cert": "ssl_cert",
    "key": "ssl_cert_key",
    "timeout": "join_timeout",
}
_PASSWORD_ADVICE = (
    "other users can read a password on the command line: give user=NAME in --rdzv-conf, and "
    f"either password_file=FILE or the environment variable {PASSWORD_VARIABLE}"
)


@dataclass(frozen=True, kw_only=True)
class Settings:
    """The settings of one agent.  Times are in seconds, and their defaults are torch's."""

    urls: tuple[str, ...]
    prefix: str  # without a slash at the end
    tls: TLSSettings | None
    user: str
    password: str = field(repr=False)
    ttl: int = 7200
    read_timeout: int = 60
    join_timeout: int = 600
    last_call_timeout: int = 30
    close_timeout: int = 30
    heartbeat_timeout: int = 5
    keep_alive_interval: int = 5
    keep_alive_max_attempt: int = 3

    @property
    def agent_ttl(self) -> int:
        """The time after which a silent agent counts as dead."""
        return self.keep_alive_interval * self.keep_alive_max_attempt


def parse_settings(
    endpoints: str, config: Mapping[str, object], environment: Mapping[str, str]
) -> Settings:
    """Return the settings, or raise a ValueError that names the wrong one."""
    given = _resolve_names(config)
    tls = _tls(given)
    protocol = given.get("protocol", "https" if tls else "http").lower()
    if protocol not in ("http", "https"):
        raise _wrong(f"protocol must be http or https, not {protocol!r}")
    urls = tuple(_url(one, protocol) for one in endpoints.replace(",", " ").split())
    if not urls:
        raise ValueError("--rdzv-endpoint must name the cluster, as in A:2379,B:2379,C:2379")
    for url in urls:
        if url.startswith("http://") and (tls or protocol == "https"):
            raise _wrong(f"the settings ask for TLS, but {url} does not use https")
    return Settings(
        urls=urls,
        prefix=given.get("etcd_prefix", DEFAULT_PREFIX).rstrip("/"),
        tls=tls,
        user=given.get("user", ""),
        password=_password(given, environment),
        **{name: _number(name, given[name]) for name in NUMBERS if name in given},
    )


def _wrong(why: str) -> ValueError:
    return ValueError(f"--rdzv-conf: {why}")


def _resolve_names(config: Mapping[str, object]) -> dict[str, str]:
    given: dict[str, str] = {}
    for typed, value in config.items():
        if value is None or (typed, value) == IMPLICIT_TIMEOUT:
            continue
        if typed == "password":
            raise _wrong(_PASSWORD_ADVICE)
        name = ALIASES.get(typed, typed)
        if name not in TEXTS + NUMBERS:
            raise _wrong(f"etcd-v3 has no setting {typed!r}; it has {', '.join(TEXTS + NUMBERS)}")
        if name == typed or name not in given:  # the main name takes precedence over its alias
            given[name] = str(value)
    return given


def _number(name: str, text: str) -> int:
    if not text.isdecimal() or not 1 <= int(text) <= MAX_NUMBER:
        raise _wrong(f"{name} must be a whole number from 1 to {MAX_NUMBER:,}, not {text!r}")
    return int(text)


def _url(endpoint: str, protocol: str) -> str:
    if "@" in endpoint:
        raise ValueError(f"--rdzv-endpoint: {_PASSWORD_ADVICE}")
    url = endpoint.rstrip("/") if "://" in endpoint else f"{protocol}://{endpoint}"
    lacks_port = re.fullmatch(r"https?://([^:/]+|\[.*\])", url)
    return f"{url}:{DEFAULT_PORT}" if lacks_port else url


def _tls(given: Mapping[str, str]) -> TLSSettings | None:
    files = [name for name in ("ca_cert", "ssl_cert", "ssl_cert_key") if name in given]
    if not files:
        return None
    if "ssl_cert_key" in given and "ssl_cert" not in given:
        raise _wrong("ssl_cert_key needs ssl_cert")
    for name in files:
        _read(name, given[name])
    certificate = given.get("ssl_cert", "")
    return TLSSettings(
        trusted_ca_file=given.get("ca_cert", ""),
        cert_file=certificate,
        key_file=given.get("ssl_cert_key", certificate),  # as in torch, one file may have both
    )


def _password(given: Mapping[str, str], environment: Mapping[str, str]) -> str:
    user, path = given.get("user"), given.get("password_file")
    if not user:
        if path:
            raise _wrong("password_file needs user")
        return ""
    if ":" in user:  # etcdctl's form NAME:PASSWORD
        raise _wrong(_PASSWORD_ADVICE)
    if not path:
        if password := environment.get(PASSWORD_VARIABLE):
            return password
        raise _wrong(f"user needs password_file, or the environment variable {PASSWORD_VARIABLE}")
    try:
        password = _read("password_file", path).decode("utf-8-sig").rstrip("\r\n")
    except UnicodeDecodeError:
        raise _wrong(f"password_file {path} is not in UTF-8") from None
    if not password:
        raise _wrong(f"password_file {path} is empty")
    if password != password.strip():
        logging.getLogger("trioetcd.torchrun").warning(
            "the password in %s begins or ends with white space, which is part of it", path
        )
    return password


def _read(name: str, path: str) -> bytes:
    try:
        return Path(path).expanduser().read_bytes()
    except OSError as error:
        raise _wrong(f"cannot read {name} {path}: {error.strerror}") from None
