"""Translates grpcio's channel arguments.  Each is applied, known to be tuning, or rejected.

Source: grpc include/grpc/impl/channel_arg_names.h.
"""

from collections.abc import Iterable, Mapping
from dataclasses import replace
from math import inf
from typing import Any, NamedTuple

from trioetcd.client.opening import OPTIONS
from trioetcd.compat.etcd3.exceptions import NotSupportedError
from trioetcd.wire.grpc.client.channel import ChannelOptions

type GrpcOptions = Iterable[tuple[str, Any]] | Mapping[str, Any]

# Prefixes of the options that only tune connections.  Our client has its own pings and backoff.
TUNING = (
    "grpc.client_idle_timeout_ms",
    "grpc.dns_",
    "grpc.enable_retries",
    "grpc.http2.",
    "grpc.initial_reconnect_backoff_ms",
    "grpc.keepalive_",
    "grpc.lb_policy_name",
    "grpc.max_concurrent_streams",
    "grpc.max_connection_",
    "grpc.max_metadata_size",
    "grpc.max_reconnect_backoff_ms",
    "grpc.min_reconnect_backoff_ms",
    "grpc.so_reuseport",
)


class ConnectionOptions(NamedTuple):
    """What the options of an endpoint mean for the blocking client."""

    channel: ChannelOptions
    send_bytes: float  # the limit for a request
    uses_proxy: bool
    shares_connection: bool  # with other clients of the same server


def parse_options(options: GrpcOptions | None) -> ConnectionOptions:
    """Raises NotSupportedError for an option that might change results, and has no equivalent."""
    given = dict(options or ())
    either_way = given.pop("grpc.max_message_length", -1)  # -1: no limit
    receive_bytes = given.pop("grpc.max_receive_message_length", either_way)
    send_bytes = given.pop("grpc.max_send_message_length", -1)
    agents = (
        given.pop("grpc.primary_user_agent", ""),
        OPTIONS.user_agent,
        given.pop("grpc.secondary_user_agent", ""),
    )
    authority = given.pop("grpc.default_authority", "")
    channel = replace(
        OPTIONS,
        receive_bytes=OPTIONS.receive_bytes if receive_bytes < 0 else receive_bytes,
        server_name=given.pop("grpc.ssl_target_name_override", ""),
        authority=authority,
        user_agent=" ".join(filter(None, agents)),
    )
    uses_proxy = bool(given.pop("grpc.enable_http_proxy", True))
    is_shared = not given.pop("grpc.use_local_subchannel_pool", False)
    for name in given:
        if not name.startswith(TUNING):
            raise NotSupportedError(
                f"the gRPC option {name!r} has no equivalent in trioetcd: remove it.  For a proxy "
                "set HTTPS_PROXY, and for several servers use MultiEndpointEtcd3Client"
            )
    return ConnectionOptions(channel, inf if send_bytes < 0 else send_bytes, uses_proxy, is_shared)
