"""Reads `--config-file`, which is YAML or JSON.

Keys are names of flags, in any letter case, apart from a few sections.  A duration is written as
for its flag, or in whole nanoseconds, as in etcd.  An unknown key has no effect, as in etcd, and
gets a warning.  A value must have its flag's type in YAML: read as text, an unquoted token 010
would name another cluster.
Source: etcd server/embed/config.go (configFromFile, configJSON).
"""

import re
from collections.abc import Collection, Iterable, Mapping
from difflib import get_close_matches
from typing import Any

import yaml

from trioetcd.server.config.flag import (
    FORMS,
    Parser,
    parse_endpoints,
    parse_join,
    parse_list,
    parse_milliseconds,
    parse_seconds,
    parse_text,
    show_value,
)
from trioetcd.server.config.flags import ANCIENT, BY_NAME
from trioetcd.server.config.sources import ConfigError, Given, Names, Remark
from trioetcd.wire.go import (
    BadValue,
    parse_bool,
    parse_days,
    parse_duration,
    parse_int,
    parse_uint,
    parse_uint32,
)
from trioetcd.wire.support.yaml_files import as_bool, as_number, read_yaml

# Sections, by the flag that each of their keys stands for.
_CLIENT_TLS = {
    "cert-file": "cert-file",
    "key-file": "key-file",
    "client-cert-file": "client-cert-file",
    "client-key-file": "client-key-file",
    "client-cert-auth": "client-cert-auth",
    "trusted-ca-file": "trusted-ca-file",
    "ca-file": "ca-file",
    "auto-tls": "auto-tls",
    "allowed-cn": "client-cert-allowed-cn",
    "allowed-hostname": "client-cert-allowed-hostname",
}
_PEER_TLS = {
    "cert-file": "peer-cert-file",
    "key-file": "peer-key-file",
    "client-cert-file": "peer-client-cert-file",
    "client-key-file": "peer-client-key-file",
    "client-cert-auth": "peer-client-cert-auth",
    "trusted-ca-file": "peer-trusted-ca-file",
    "ca-file": "peer-ca-file",
    "auto-tls": "peer-auto-tls",
    "allowed-cn": "peer-cert-allowed-cn",
    "allowed-hostname": "peer-cert-allowed-hostname",
    "skip-client-san-verification": "peer-skip-client-san-verification",
}
_SOCKET = {"reuse-port": "socket-reuse-port", "reuse-address": "socket-reuse-address"}
_DISCOVERY = {"token": "discovery-token"}
_DISCOVERY_CLIENT = {
    "endpoints": "discovery-endpoints",
    "dial-timeout": "discovery-dial-timeout",
    "request-timeout": "discovery-request-timeout",
    "keepalive-time": "discovery-keepalive-time",
    "keepalive-timeout": "discovery-keepalive-timeout",
}
_DISCOVERY_SECURE = {
    "cert": "discovery-cert",
    "key": "discovery-key",
    "cacert": "discovery-cacert",
    "insecure-transport": "discovery-insecure-transport",
    "insecure-skip-tls-verify": "discovery-insecure-skip-tls-verify",
}
_DISCOVERY_AUTH = {"username": "discovery-user", "password": "discovery-password"}
SECTIONS: Mapping[tuple[str, ...], Mapping[str, str]] = {
    ("client-transport-security",): _CLIENT_TLS,
    ("peer-transport-security",): _PEER_TLS,
    ("socket-options",): _SOCKET,
    ("discovery-config",): _DISCOVERY,
    ("discovery-config", "client"): _DISCOVERY_CLIENT,
    ("discovery-config", "client", "secure"): _DISCOVERY_SECURE,
    ("discovery-config", "client", "auth"): _DISCOVERY_AUTH,
}
_IN_SECTIONS = frozenset(name for keys in SECTIONS.values() for name in keys.values())
# etcd's sample file has `discovery-fallback: 'proxy'`, which etcd itself ignores.
_NOT_IN_FILES = {"config-file", "check", "version", "discovery-fallback"}
NO_KEYS = _IN_SECTIONS | _NOT_IN_FILES | {flag.name for flag in ANCIENT}
_TOP_KEYS = (BY_NAME.keys() - _IN_SECTIONS) | {section[0] for section in SECTIONS}
_NUMBERS = (parse_int, parse_uint, parse_uint32)
_DURATIONS = (parse_duration, parse_milliseconds, parse_seconds)
_SHORTEST_MEANT = 0.001  # seconds; a smaller bare number was not meant as nanoseconds
_LISTS = (parse_list, parse_endpoints, parse_join)


def read_file(contents: str | bytes, path: str) -> Given:
    """The settings in a configuration file.  Unknown keys are named in its remarks.

    Raises:
        ConfigError: the file is not a mapping, or a value does not have its flag's type.
    """
    try:
        documents = read_yaml(contents)
    except yaml.YAMLError as error:
        words = re.sub(r"(?m)^ *\^$", "", str(error)).split()  # a caret needs a line of its own
        shown = re.sub(r' in "<\w+ string>",', ",", " ".join(words))
        raise ConfigError(f"cannot parse {path}: {shown}") from error
    top = _mapping(documents[0] if documents else None, path)
    values: dict[str, Any] = {}
    names, remarks = Names(), _unknown(top, _TOP_KEYS, "")
    for key, value in top.items():
        flag = BY_NAME.get(key)
        if flag is not None and flag.name not in NO_KEYS and _is_given(flag.name, value):
            names.use(key)
            values[flag.name] = _convert(flag.name, value, f"{path}: {key}")
            remarks += _too_short(flag.name, value, key)
    if any(document is not None for document in documents[1:]):
        remarks.append(Remark("ignored all but the first document of the configuration file"))
    for section, keys in SECTIONS.items():
        inner = top
        for step in section:
            inner = _mapping(inner.get(step), f"{path}: {'.'.join(section)}")
        remarks += _unknown(inner, keys.keys() | _inner_sections(section), ".".join(section))
        for key, name in keys.items():
            if _is_given(name, inner.get(key)):
                full_key = ".".join((*section, key))
                values[name] = _convert(name, inner[key], f"{path}: {full_key}")
                remarks += _too_short(name, inner[key], full_key)
    remark = Remark(
        "loaded server configuration, other configuration command line flags and environment "
        "variables will be ignored if provided",
        {"path": path},
        is_warning=False,
    )
    misplaced = {key for key in _IN_SECTIONS if top.get(key)}
    return Given(values, [remark, *remarks], names, from_file=True, misplaced=misplaced)


def _inner_sections(section: tuple[str, ...]) -> set[str]:
    """The names of the sections inside this one."""
    depth = len(section)
    return {other[depth] for other in SECTIONS if other[:depth] == section and len(other) > depth}


def _unknown(keys: Iterable[str], known: Collection[str], section: str) -> list[Remark]:
    """A warning for each key that is unknown in its section."""
    remarks = []
    for key in sorted(set(keys) - set(known)):
        fields = {"key": f"{section}.{key}" if section else key}
        places = [f"{'.'.join(place)}.{key}" for place, names in SECTIONS.items() if key in names]
        nearest = places or get_close_matches(key.replace("_", "-"), known, 1, cutoff=0.7)
        if nearest:
            fields["did_you_mean"] = " or ".join(nearest)
        remarks.append(Remark("ignored an unknown key of the configuration file", fields))
    return remarks


def _mapping(contents: Any, where: str) -> Mapping[str, Any]:
    if contents is None:
        return {}
    if not isinstance(contents, dict):
        raise ConfigError(f"cannot parse {where}: not a mapping")
    return {str(key).lower(): value for key, value in contents.items()}


def _is_given(name: str, value: Any) -> bool:
    """Whether a value counts as given: empty text does so only for flags that take any text."""
    return value is not None and (value != "" or BY_NAME[name].parse is parse_text)


def _convert(name: str, value: Any, where: str) -> Any:
    """Parse a YAML value with its flag's parser.  Raises ConfigError.

    Only two forms have no text on the command line: a YAML list, and etcd's bare nanoseconds.
    """
    parse = BY_NAME[name].parse
    try:
        if parse in _LISTS and isinstance(value, list):
            return tuple(str(item) for item in value)
        if parse is parse_duration and as_number(value) is not None:
            return _number(value, "whole nanoseconds") / 1e9
        return parse(_as_text(parse, value))
    except BadValue as error:
        is_bad_duration = parse in _DURATIONS and as_number(value) is None
        why = f"must be {FORMS[parse]}" if is_bad_duration else error
        raise ConfigError(f"cannot parse {where}: {value!r}: {why}") from error


def _as_text(parse: Parser, value: Any) -> str:
    """A YAML value as the command line would have it.  Raises BadValue for a wrong YAML type."""
    if parse is parse_bool:
        if (switch := as_bool(value)) is None:
            raise BadValue("must be true or false")
        return show_value(switch)
    if parse in _NUMBERS or (parse in _DURATIONS and as_number(value) is not None):
        return str(_number(value, "a whole number"))
    if isinstance(value, str) or parse is parse_days:  # YAML reads its 0 as a number
        return str(value)
    raise BadValue("must be a string")


def _too_short(name: str, value: Any, key: str) -> list[Remark]:
    """A warning about a bare number that etcd reads as nanoseconds, but that nobody means so."""
    number = as_number(value) if BY_NAME[name].parse is parse_duration else None
    if number is None or not 0 < number / 1e9 < _SHORTEST_MEANT:
        return []
    message = "a duration without a unit is read as nanoseconds: add the unit, such as s or ms"
    return [Remark(message, {"key": key, "value": value})]


def _number(value: Any, what: str) -> int:
    number = as_number(value)
    if number is None or number != number // 1:  # infinity and NaN are not whole either
        raise BadValue(f"must be {what}")
    return int(number)
