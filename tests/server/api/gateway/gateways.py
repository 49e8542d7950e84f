"""A gateway without a member."""

from trioetcd.server.api.gateway.handler import Gateway
from trioetcd.server.api.pipeline.clients import Clients
from trioetcd.wire.grpc.server.service import Registry
from trioetcd.wire.http2.limits import Limits

DEFAULT_MESSAGE_BYTES = Limits().message_bytes


def gateway_of(registry: Registry, message_bytes: int = DEFAULT_MESSAGE_BYTES) -> Gateway:
    return Gateway(registry, message_bytes, Clients(lambda _: ""))
