"""Parses `--auth-token`: the kind of tokens, and their options.

Source: etcd server/auth/store.go (decomposeOpts, NewTokenProvider), options.go.
"""

from trioetcd.actors.auth.tokens import DEFAULT_TTL, BadTokenOptions, JWTSettings
from trioetcd.server.config.node_settings import SimpleTokenSettings
from trioetcd.wire.go import BadValue, read_duration
from trioetcd.wire.net.network import reason

INVALID = "auth: invalid auth options"
MAX_KEY_BYTES = 1 << 20


def token_settings(option: str, ttl: float) -> SimpleTokenSettings | JWTSettings | None:
    """`ttl` of simple tokens in seconds.  Reads the key files that the option names.

    Raises BadTokenOptions.
    """
    kind, *parts = option.split(",")
    options: dict[str, str] = {}
    for part in parts:
        name, *values = part.split("=")
        if len(values) != 1:
            raise BadTokenOptions(f'{INVALID}: "{part}" is not of the form name=value')
        if name in options:
            raise BadTokenOptions(f"{INVALID}: {name} is given twice")
        options[name] = values[0]
    match kind:
        case "simple":
            return SimpleTokenSettings(ttl)
        case "jwt":
            return _jwt(options)
        case "":
            return None
        case _:
            raise BadTokenOptions(f'{INVALID}: unknown token type "{kind}" (simple or jwt)')


def _jwt(options: dict[str, str]) -> JWTSettings:
    try:
        ttl = read_duration(options["ttl"]) if options.get("ttl") else DEFAULT_TTL
    except BadValue as error:
        raise BadTokenOptions(f"{INVALID}: ttl: {error}") from error
    return JWTSettings(
        options.get("sign-method", ""),
        _read(options.get("pub-key", "")),
        _read(options.get("priv-key", "")),
        ttl,
    )


def _read(path: str) -> bytes:
    if not path:
        return b""
    try:
        with open(path, "rb") as file:
            key = file.read(MAX_KEY_BYTES + 1)
    except OSError as error:
        raise BadTokenOptions(f"{INVALID}: open {path}: {reason(error)}") from error
    if len(key) > MAX_KEY_BYTES:
        raise BadTokenOptions(f"{INVALID}: {path} is larger than {MAX_KEY_BYTES} bytes")
    return key
