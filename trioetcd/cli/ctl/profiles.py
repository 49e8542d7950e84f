"""Reads profiles: named clusters, in a file of endpoints and certificate paths, without secrets.

    prod:                                  # trioetcd ctl --profile prod endpoint status
      endpoints: [https://10.0.0.1:2379, https://10.0.0.2:2379]
      cacert: prod/ca.pem                  # paths are relative to this file
      cert: prod/me.pem
      key: prod/me-key.pem
      user: alice                          # the password is asked for, or in ETCDCTL_PASSWORD

A profile is a set of flags.  Flags on the command line override it.  Environment variables that
select a cluster are ignored beside `--profile`, and refused beside the variable ETCDCTL_PROFILE,
since it would not be clear which of them is meant.
"""

from __future__ import annotations

import difflib
import os.path
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from trioetcd.actors.wal.disk import RealDisk, read_file
from trioetcd.cli.ctl.flags import GLOBAL, LIMITS, REACHING, variable
from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.pflag import Parsed, Value
from trioetcd.wire.go import BadValue

FLAG = "profile"
_CLUSTER = tuple(name for name in REACHING if name != FLAG)
SETTINGS = (*_CLUSTER, *LIMITS)
SECRETS = ("password", "auth-jwt-token")
_PATHS = ("cacert", "cert", "key")
_ALTERNATIVES = {"endpoints": "discovery-srv", "discovery-srv": "endpoints"}


def profiles_path(environ: Mapping[str, str]) -> str:
    home = environ.get("XDG_CONFIG_HOME") or f"{environ.get('HOME') or '~'}/.config"
    return f"{os.path.expanduser(home)}/trioetcd/profiles.yaml"


def with_profile(parsed: Parsed, environ: Mapping[str, str]) -> tuple[Parsed, Mapping[str, str]]:
    """The flags, completed from the profile, and the environment without overridden variables.

    Raises:
        CommandFailed: the profile does not exist, or has a mistake.
    """
    named = parsed.text(FLAG) or environ.get(variable(FLAG), "")
    if not named:
        return parsed, environ
    others = [variable(name) for name in _CLUSTER if environ.get(variable(name))]
    if not parsed.text(FLAG) and others:
        raise CommandFailed(
            f"{variable(FLAG)} and {others[0]} are both set, and may mean different clusters: "
            "unset one of them, or say --profile"
        )
    settings = {
        name: value
        for name, value in read_profile(named, environ).items()
        if name not in parsed.given and _ALTERNATIVES.get(name) not in parsed.given
    }
    # A flag together with its variable is refused, as without a profile.
    ignored = {variable(name) for name in _CLUSTER if name not in parsed.given}
    left = {name: text for name, text in environ.items() if name not in ignored}
    return replace(parsed, values={**parsed.values, **settings}), left


def read_profile(name: str, environ: Mapping[str, str]) -> dict[str, Value]:
    """The values of flags that a profile sets.  Raises CommandFailed."""
    path = profiles_path(environ)
    found = _read(path)
    if name not in found:
        known = f"it has {', '.join(sorted(found))}" if found else "it has none"
        raise CommandFailed(f"there is no profile {name!r} in {path}: {known}")
    where = f"{path}: profile {name!r}"
    if not isinstance(found[name], dict):
        raise CommandFailed(f"{where} is not a table of settings, such as `endpoints: …`")
    return {
        str(key): _value(str(key), value, os.path.dirname(path), where)
        for key, value in found[name].items()
    }


def _read(path: str) -> dict[str, Any]:
    import yaml  # a slow import that only profiles need

    try:
        text = read_file(RealDisk(), path)
    except OSError as error:
        raise CommandFailed(f"profiles stand in {path}, which cannot be read: {error}") from error
    try:
        found = yaml.safe_load(text) or {}
    except yaml.YAMLError as error:
        raise CommandFailed(f"{path} is not YAML: {error}") from error
    if not isinstance(found, dict):
        raise CommandFailed(f"{path} is not a table of profiles by name")
    return {str(name): settings for name, settings in found.items()}


def _value(name: str, value: object, folder: str, where: str) -> Value:
    if name in SECRETS or (name == "user" and ":" in str(value)):
        raise CommandFailed(
            f"{where} has a secret in `{name}`: profiles hold none; "
            f"it is asked for, or taken from {variable('password')}"
        )
    if name not in SETTINGS:
        near = difflib.get_close_matches(name, SETTINGS, 1)
        meant = f"; is `{near[0]}` meant?" if near else f": known are {', '.join(SETTINGS)}"
        raise CommandFailed(f"{where} has an unknown setting `{name}`{meant}")
    if isinstance(value, dict) or value is None:
        raise CommandFailed(f"{where}: `{name}` has no value that the flag --{name} takes")
    words = value if isinstance(value, list) else [value]
    text = ",".join(str(word).lower() if isinstance(word, bool) else str(word) for word in words)
    if name in _PATHS:
        return os.path.join(folder, os.path.expanduser(text))
    try:
        return GLOBAL[name].parse(text)
    except BadValue as error:
        raise CommandFailed(f"{where}: {text!r} is no value of `{name}`: {error}") from error
