"""Recognizes the arguments of other etcd clients in a call of `open_client`, and names ours.

The messages repeat no value, since a host may come with a password.
"""

from collections.abc import Callable, Collection, Sequence
from functools import wraps
from typing import Any, cast

AS_URL = 'give the host and the port as one URL, as in `open_client("http://HOST:2379")`'
AS_URLS = "give each URL as a positional argument, as in `open_client(*urls)`"
CERTIFICATE = "use `tls=trioetcd.TLSSettings(cert_file=…, key_file=…)` with an `https` URL"
TRUSTED_CA = "use `tls=trioetcd.TLSSettings(trusted_ca_file=…)` with an `https` URL"
REMEDIES = {
    **dict.fromkeys(("host", "port", "protocol"), AS_URL),
    **dict.fromkeys(("url", "urls", "endpoint", "endpoints", "hosts"), AS_URLS),
    **dict.fromkeys(("ca_cert", "cacert", "ca_file", "trusted_ca_file", "verify"), TRUSTED_CA),
    **dict.fromkeys(("cert_cert", "cert_key", "cert", "key", "cert_file", "key_file"), CERTIFICATE),
    "username": "use `user`",
}


def refuse_foreign_arguments(urls: Sequence[object], names: Collection[str]) -> None:
    """Raises TypeError."""
    foreign = [name for name in names if name in REMEDIES]
    if foreign:
        remedies = "; ".join(dict.fromkeys(REMEDIES[name] for name in foreign))
        raise TypeError(
            f"open_client has no argument {' or '.join(map(repr, foreign))}: {remedies}"
        )
    if any(isinstance(url, int) for url in urls):
        raise TypeError(f"open_client takes no separate port: {AS_URL}")


def refusing_foreign_arguments[F: Callable[..., Any]](function: F) -> F:
    @wraps(function)
    def call(*urls: object, **options: object) -> object:
        refuse_foreign_arguments(urls, options)
        return function(*urls, **options)

    return cast("F", call)
